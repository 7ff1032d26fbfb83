/** The types of values. */

/**
 * @template S
 * @typedef {S extends {values: infer Values} ? Values : Record<string, any>} ValuesOf
 */

/**
 * @template S
 * @typedef {keyof ValuesOf<S> & string} ValueName
 */

/**
 * One version of a value.
 * @template [S={}]
 * @template {ValueName<S>} [Name=ValueName<S>]
 * @typedef {object} ValueOf
 * @property {Name} name
 * @property {ValuesOf<S>[Name]} data
 * @property {string} author  the proven ID of the client that wrote it
 * @property {Date} time  by the author's clock, which nobody verifies
 * @property {boolean} [synced]  false for a version from the local copy of `localFirst`, else true
 * @property {boolean} [pending]  with `localFirst`: it includes own changes that are not stored yet
 */

export {}
