"""Checks access tokens and the federation secret, in the pong that validates an endpoint.

A refused endpoint stays unvalidated, so no other datagram needs a check. token_proof.pxd is the
other end, and access_settings.py packs the settings.

Where a client needs no token, an expired or invalid one counts as none. Its peer then has no
issuer, and Peer.verdict says what is wrong with the token. An expired token still proves its
subject, so a revocation applies.
"""
from libc.stdint cimport int32_t, int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport strlen

from srpnode.core cimport counters, dedup, ipv6, peers, srp, state
from srpnode.core.access cimport admission, permissions, rate, takeover, token_proof, verdicts
from srpnode.core.contact cimport traits, validation
from srpnode.core.control cimport events
from srpnode.core.state cimport AccessSettings, Holder, Packet, State, Token

cdef enum:
    FAILURES_PER_SECOND = 16    # of one endpoint; further pongs are dropped unchecked
    REFUSAL_EIGHTHS = 1         # of unvalidated_per_second, but besides it: new clients need that
    SHOW_HEARTBEATS = 4         # a client that sends short keep-alives shows its token this often
    NEEDS_TOKEN_MS = 600000     # after the rules have refused the join of a peer without one

# What a valid token grants.
ctypedef struct Grant:
    uint8_t issuer              # position + 1; 0: the peer needs no token
    uint64_t subject
    srp.Claims claims
    bint is_misaddressed        # the proof is valid, but for another endpoint than ours
    uint8_t ignored             # the verdict on a token that counts as none

# --- proofs ---

cdef inline void read_context(State *s, const Packet *pong, token_proof.Context *c) noexcept nogil:
    cdef srp.Span to = pong.frame.field[srp.USR3]
    token_proof.start_context(c, pong.message.ping_id, s.me.peer_id, pong.message.responder_peer_id)
    if to.len == ipv6.WIRE_BYTES:
        token_proof.append(c, pong.data + to.at, to.len)

cdef inline bint has_proof(State *s, const Packet *pong, int field,
                           const uint8_t *key) noexcept nogil:
    cdef srp.Span proof = pong.frame.field[field]
    cdef token_proof.Context c
    read_context(s, pong, &c)
    return proof.len == 32 and srp.is_hmac(key, c.data, c.size, pong.data + proof.at)

cdef inline bint is_addressed_to_us(State *s, const Packet *pong) noexcept nogil:
    cdef const AccessSettings *settings = s.access.settings
    cdef const uint8_t *to = pong.data + pong.frame.field[srp.USR3].at
    cdef uint32_t i, port
    if pong.frame.field[srp.USR3].len != ipv6.WIRE_BYTES:
        return False
    port = <uint32_t>to[16] << 8 | to[17]
    for i in range(settings.addresses):
        if srp.memcmp(settings.address[i], to, 16) == 0:
            return port == settings.port or port == s.me.port
    return False

# --- servers ---

cdef inline uint8_t judge_secret(State *s, const Packet *pong) noexcept nogil:
    """Each side has one or two secrets, and one in common is enough."""
    cdef const AccessSettings *settings = s.access.settings
    cdef uint32_t i
    for i in range(settings.secrets):
        if has_proof(s, pong, srp.USR1, settings.secret[i]) \
                or has_proof(s, pong, srp.USR4, settings.secret[i]):
            return verdicts.ADMITTED if is_addressed_to_us(s, pong) else verdicts.WRONG_ADDRESS
    return verdicts.ADMITTED if settings.secrets == 0 else verdicts.WRONG_SECRET

cdef inline uint8_t find_mistake(State *s, const Packet *pong) noexcept nogil:
    cdef srp.Span digest = pong.frame.field[srp.NEXT_ID]
    if traits.shown_in(pong) & traits.READS_VERDICTS \
            and not verdicts.mark_of(pong) & verdicts.MARK_LISTED:
        return verdicts.UNLISTED
    if s.access.checks_tokens \
            and (digest.len != sizeof(s.access.settings.digest)
                 or srp.memcmp(pong.data + digest.at, s.access.settings.digest, digest.len) != 0):
        return verdicts.ACCESS_DIFFERS
    return verdicts.ADMITTED

cdef inline bint admit_server(State *s, srp.Peer *p, const Packet *pong) noexcept nogil:
    """Whether a pong validates an indexed peer (counted if not)."""
    cdef uint8_t code
    if s.access.settings == NULL:
        return True
    code = judge_secret(s, pong)
    verdicts.note(s, p, code or find_mistake(s, pong))
    if code == verdicts.ADMITTED or not s.access.settings.requires_secret:
        return True
    state.drop(s, counters.DROP_FEDERATION_SECRET)
    p.last_proof_us = -1
    srp.set_live(&s.peers, p, False)
    return False

# --- clients ---

cdef inline bint needs_token(State *s, const AccessSettings *settings,
                             const srp.Endpoint *at) noexcept nogil:
    return settings.requires_token \
        and (state.is_browser(s, at.addr)
             or permissions.is_in_ranges(settings.closed, <uint32_t>settings.closed_edges, at))

cdef inline uint8_t judge_without_token(State *s, const AccessSettings *settings,
                                        const srp.Endpoint *at) noexcept nogil:
    return verdicts.TOKEN_MISSING if needs_token(s, settings, at) else verdicts.ADMITTED

cdef inline bint is_revoked(const AccessSettings *settings, uint64_t subject) noexcept nogil:
    cdef uint32_t middle
    cdef uint32_t low = 0
    cdef uint32_t high = settings.revocations
    while low < high:
        middle = (low + high) // 2
        if settings.revoked[middle] < subject:
            low = middle + 1
        else:
            high = middle
    return low < settings.revocations and settings.revoked[low] == subject

cdef inline bint is_past(const State *s, uint32_t expires_s) noexcept nogil:
    return s.now.wall_ms >= 1000 * <int64_t>expires_s

cdef inline uint8_t find_issuer(const AccessSettings *settings, const void *name,
                                uint32_t size) noexcept nogil:
    cdef uint32_t i
    for i in range(settings.issuers):
        if srp.memcmp(settings.issuer[i].name, name, size) == 0 \
                and settings.issuer[i].name[size] == 0:
            return <uint8_t>(i + 1)
    return 0

cdef inline uint8_t judge_token(State *s, const Packet *pong, Grant *grant) noexcept nogil:
    """Only the holder of a token learns whether it has expired or is revoked."""
    cdef const AccessSettings *settings = s.access.settings
    cdef srp.Span claims = pong.frame.field[srp.SIG]
    cdef const uint8_t *text = pong.data + claims.at
    cdef uint8_t key[32]
    srp.memset(grant, 0, sizeof(Grant))
    if srp.is_unset(pong.data, claims):
        return judge_without_token(s, settings, &pong.source)
    if srp.read_claims(text, claims.len, &grant.claims):
        grant.issuer = find_issuer(settings, text, grant.claims.issuer_len)
    if grant.issuer == 0:
        return verdicts.TOKEN_INVALID
    srp.token_key(settings.issuer[grant.issuer - 1].secret, text, claims.len, &grant.claims, key)
    if not has_proof(s, pong, srp.USR1, key):
        return verdicts.TOKEN_INVALID
    grant.is_misaddressed = pong.frame.field[srp.USR3].len > 1 and not is_addressed_to_us(s, pong)
    if grant.is_misaddressed:
        return verdicts.TOKEN_INVALID
    grant.subject = srp.subject_hash(text, &grant.claims)
    if is_revoked(settings, grant.subject):
        return verdicts.TOKEN_REVOKED
    return verdicts.TOKEN_EXPIRED if is_past(s, grant.claims.expires_s) else verdicts.ADMITTED

cdef inline uint64_t needs_token_key(State *s, srp.Endpoint at) noexcept nogil:
    """Another number of cluster rules gives each endpoint a new chance."""
    return srp.endpoint_hash(&s.peers, at) ^ srp.hash_word(&s.key, s.rules.clusters)

cdef inline bint may_ignore(State *s, uint8_t code, const Packet *pong) noexcept nogil:
    """Whether a client with a bad token is served like a client without one."""
    return code in (verdicts.TOKEN_INVALID, verdicts.TOKEN_EXPIRED) \
        and not needs_token(s, s.access.settings, &pong.source) \
        and not dedup.was_seen(s, &s.dedup.others, needs_token_key(s, pong.source))

cdef inline bint has_grant(const srp.Peer *p, const Grant *grant) noexcept nogil:
    """Whether a peer was admitted on the same terms, apart from the expiry."""
    return p != NULL and p.subject == grant.subject and (p.issuer == 0) == (grant.issuer == 0)

cdef inline bint is_subject_full(State *s, const Grant *grant) noexcept nogil:
    cdef const AccessSettings *settings = s.access.settings
    cdef uint32_t most = settings.issuer[grant.issuer - 1].peers if grant.issuer != 0 else 0
    return most != 0 and srp.tally_get(&s.peers.subjects, <uint32_t>grant.subject) >= most

cdef inline uint32_t counter_of(uint8_t code) noexcept nogil:
    """These verdicts and their counters have the same order."""
    return counters.DROP_TOKEN_MISSING + code - verdicts.TOKEN_MISSING

cdef inline void count_refusal(State *s, uint8_t code, const Packet *pong,
                               const Grant *grant) noexcept nogil:
    """The event has a peer ID only for a reference peer, which needs another remedy."""
    cdef srp.Span claims = pong.frame.field[srp.SIG]
    cdef uint8_t kind = events.MISADDRESSED if grant.is_misaddressed else events.REFUSED
    cdef const uint8_t *peer_id = NULL
    if pong.frame.clock == srp.NO_COOKIE:
        peer_id = &pong.message.responder_peer_id[0]
    state.drop(s, counter_of(code))
    events.log(s, kind, <uint8_t>counter_of(code), pong.source, peer_id,
               pong.data + claims.at, claims.len if claims.len < sizeof(Holder) else 0)

cdef inline void expel(State *s, srp.Peer *p, uint8_t code) noexcept nogil:
    """The event has a peer ID only for a reference peer without a token."""
    cdef const char *claims = s.access.holder[p - s.peers.peer].claims
    cdef const uint8_t *peer_id = NULL
    if p.cookie == srp.NO_COOKIE and p.issuer == 0 and p.verdict == verdicts.ADMITTED:
        peer_id = &p.id[0]
    state.drop(s, counter_of(code))
    events.log(s, events.REFUSED, <uint8_t>counter_of(code), p.endpoint, peer_id,
               claims, <uint32_t>strlen(claims) if p.subject != 0 else 0)
    verdicts.tell_peer(s, p, code)
    peers.forget(s, p)

cdef inline void tell_expired(State *s, srp.Peer *p) noexcept nogil:
    """A silent peer has probably left. If only its pong was lost, this tells it where it stands."""
    cdef bint is_refused = needs_token(s, s.access.settings, &p.endpoint)
    verdicts.tell_peer(s, p, verdicts.TOKEN_EXPIRED if is_refused else verdicts.PENDING)

cdef inline void set_ignored(State *s, srp.Peer *p, uint8_t code) noexcept nogil:
    s.peers.ignored_tokens -= p.verdict != verdicts.ADMITTED
    s.peers.ignored_tokens += code != verdicts.ADMITTED
    p.verdict = code

cdef inline void record(State *s, srp.Peer *p, const Packet *pong,
                        const Grant *grant) noexcept nogil:
    cdef char *claims = s.access.holder[p - s.peers.peer].claims
    cdef srp.Span shown = pong.frame.field[srp.SIG]
    set_ignored(s, p, grant.ignored)
    if grant.subject == 0:
        return
    if p.issuer == 0 and grant.issuer != 0:
        srp.tally_add(&s.peers.subjects, <uint32_t>grant.subject)
    p.issuer = grant.issuer
    p.subject = grant.subject
    p.expires_s = grant.claims.expires_s
    srp.memcpy(claims, pong.data + shown.at, shown.len)
    claims[shown.len] = 0

cdef inline srp.Peer *admit_newcomer(State *s, Packet *pong, const Grant *grant) noexcept nogil:
    cdef srp.Peer *p = peers.admit(s, pong.source)
    if p == NULL:
        verdicts.refuse_pong(s, pong, verdicts.NODE_FULL)
        return NULL
    p.join_epoch = <uint8_t>state.draw(s)  # its joins do not repeat those before a refusal
    record(s, p, pong, grant)
    return p

cdef inline srp.Peer *admit_client(State *s, srp.Peer *p, Packet *pong) noexcept nogil:
    """The peer whose pong has an acceptable token, or NULL (counted). p: its record, if any"""
    cdef srp.Rate limit = srp.rate_of(FAILURES_PER_SECOND, 1000 * <int64_t>state.SECOND_US)
    cdef srp.Bucket failures = rate.of_endpoint(s, pong.source, rate.FAILURES)[0]
    cdef Grant grant
    cdef uint8_t code
    if not rate.take(s, &failures, &limit, 1, rate.ALL):
        state.drop(s, counters.DROP_RATE_UNVALIDATED)
        return NULL
    code = judge_token(s, pong, &grant)
    if may_ignore(s, code, pong):
        grant.issuer = 0
        grant.ignored = code
        code = verdicts.ADMITTED
    if code == verdicts.ADMITTED and not has_grant(p, &grant) and is_subject_full(s, &grant):
        if takeover.postpone_refusal(s, pong, grant.subject):
            return NULL
        code = verdicts.SUBJECT_FULL
    if code == verdicts.ADMITTED:
        if has_grant(p, &grant):
            record(s, p, pong, &grant)
            return p
        if p != NULL:  # its memberships may depend on the other token, so it has to join again
            verdicts.tell_peer(s, p, verdicts.PENDING)
            peers.forget(s, p)
        return admit_newcomer(s, pong, &grant)
    rate.of_endpoint(s, pong.source, rate.FAILURES)[0] = failures
    if p != NULL:
        p.cookie = pong.frame.clock
        count_refusal(s, code, pong, &grant)
        verdicts.tell_peer(s, p, code)
        peers.forget(s, p)
    elif admission.take_share(s, &s.access.refusals, REFUSAL_EIGHTHS):
        count_refusal(s, code, pong, &grant)
        verdicts.refuse_pong(s, pong, code)
    else:
        state.drop(s, counter_of(code))
    return NULL

cdef inline bint has_expired(const State *s, const srp.Peer *p) noexcept nogil:
    return p.issuer != 0 and is_past(s, p.expires_s)

cdef inline bint is_token_due(const State *s, const srp.Peer *p, int64_t every_us) noexcept nogil:
    """Whether a heartbeat has to be a ping, because only a pong shows a new token."""
    if not s.access.checks_tokens or p.flags & srp.PEER_INDEXED:
        return False
    if not p.traits & traits.SHORT_KEEP_ALIVES:
        return has_expired(s, p)
    if p.issuer != 0 and 1000 * <int64_t>p.expires_s - s.now.wall_ms < state.keep_alives_ms(s, 2):
        return True
    return (s.now.us - p.added_us) // every_us % SHOW_HEARTBEATS == 0

cdef inline void confine(const State *s, srp.Peer *p) noexcept nogil:
    if permissions.confinement_of(s, p) != 0:
        p.flags |= srp.PEER_METERED  # so it gets no packets or introductions of other rooms

cdef inline void refuse_join(State *s, Packet *join) noexcept nogil:
    """Handles a join for a cluster that the rules refuse.

    A valid token passes the list of allowed clusters. So a peer whose token we have ignored does
    need it: it is pinged, and its pong gets the verdict on that token.
    """
    cdef srp.Peer *p = join.sender
    if p == NULL or join.frame.hops > 1 or not validation.check_sender(s, join):
        return
    p.is_refused = True
    p.is_over_limit = False
    if p.verdict != verdicts.ADMITTED and not permissions.is_entitled(s, p):
        dedup.remember(s, &s.dedup.others, needs_token_key(s, p.endpoint), NEEDS_TOKEN_MS)
        validation.ask_unless_asked(s, p, True)
    else:
        verdicts.refuse_join(s, join, verdicts.CLUSTER)
        events.note_refused_cluster(s, join)

# --- settings ---

cdef inline uint8_t judge_again(State *s, const AccessSettings *settings,
                                srp.Peer *p) noexcept nogil:
    """Moves a peer to new settings. A client that is told TOKEN_MISSING shows its token again."""
    cdef uint32_t i
    if p.subject != 0 and is_revoked(settings, p.subject):
        return verdicts.TOKEN_REVOKED
    if not s.access.checks_tokens:
        set_ignored(s, p, verdicts.ADMITTED)
    if p.issuer == 0:
        return judge_without_token(s, settings, &p.endpoint)
    for i in range(settings.issuers):
        if settings.issuer[i].stamp == s.access.settings.issuer[p.issuer - 1].stamp:
            p.issuer = <uint8_t>(i + 1)
            return verdicts.ADMITTED
    return verdicts.TOKEN_MISSING

cdef inline void update_stream_checks(State *s) noexcept nogil:
    """Keeps the cost for each relayed datagram at one test."""
    s.access.checks_streams = s.access.confines or s.rules.clusters != 0

cdef inline bint has_rule(const state.Rules *rules, const uint8_t *cluster,
                          bint allows) noexcept nogil:
    cdef uint32_t i
    for i in range(rules.clusters):
        if rules.cluster_allow[i] == allows and srp.is_same_id(rules.cluster[i], cluster):
            return True
    return False

cdef inline bint allows_more(const state.Rules *rules, const state.Rules *other) noexcept nogil:
    """Whether some rules may serve a cluster that other rules refuse."""
    cdef uint32_t i
    for i in range(rules.clusters):
        if rules.cluster_allow[i] and not has_rule(other, rules.cluster[i], True):
            return True
    for i in range(other.clusters):
        if not other.cluster_allow[i] and not has_rule(rules, other.cluster[i], False):
            return True
    return other.clusters_allow and not rules.clusters_allow

cdef inline bint is_listed(const State *s, const state.Rules *rules,
                           const srp.Cluster *c) noexcept nogil:
    """Applies the first rule that matches a cluster. Only a short rule can match a room."""
    cdef uint32_t i
    for i in range(rules.clusters):
        if srp.memcmp(rules.cluster[i], c.prefix, sizeof(c.prefix)) != 0:
            continue
        if rules.cluster_is_short[i] \
                or c.key == srp.cluster_key(&s.peers, rules.cluster[i], 32, NULL, 0):
            return rules.cluster_allow[i]
    return False

cdef inline bint has_listed_membership(const State *s, const state.Rules *rules,
                                       const srp.Peer *p) noexcept nogil:
    cdef uint32_t at = p.members
    while at != srp.NONE:
        if is_listed(s, rules, &s.peers.cluster[s.peers.member[at].cluster]):
            return True
        at = s.peers.member[at].peer_next
    return False

cdef inline void review_peers(State *s, const state.Rules *rules) noexcept nogil:
    """Applies new cluster rules to the peers, so that none has to wait for its next join."""
    cdef bint ends_refusals = allows_more(rules, &s.rules)
    cdef uint32_t at = s.peers.due_first
    cdef srp.Peer *p
    while at != srp.NONE:
        p = &s.peers.peer[at]
        p.is_unlisted = rules.clusters_allow and not has_listed_membership(s, rules, p)
        if ends_refusals:
            p.is_refused = False
        at = p.due_next

cdef inline int32_t use_rules(State *s, const state.Rules *rules, uint32_t size) noexcept nogil:
    """size: of the rules with the edges that follow them"""
    cdef size_t edge_bytes = size - sizeof(state.Rules)
    if edge_bytes % sizeof(srp.Edge) != 0 or edge_bytes > s.denied.capacity * sizeof(srp.Edge):
        return -srp.EINVAL
    srp.memcpy(s.denied.edge, rules + 1, edge_bytes)
    s.denied.edges = <uint32_t>(edge_bytes // sizeof(srp.Edge))
    if allows_more(rules, &s.rules) or allows_more(&s.rules, rules):
        review_peers(s, rules)
    s.rules = rules[0]
    if rules.clusters != 0 or rules.clusters_allow:
        s.rejoin_before_s = s.now.s + 1  # only a join passes the new rules
    update_stream_checks(s)
    return 0

cdef inline int32_t configure(State *s, const AccessSettings *settings) noexcept nogil:
    """Replaces the settings, and removes the peers that they do not admit."""
    cdef uint32_t i, at = s.peers.due_first
    cdef uint8_t code
    cdef srp.Peer *p
    if s.access.settings == NULL:
        return -srp.EINVAL
    s.access.checks_tokens = settings.issuers != 0 or settings.requires_token
    s.access.challenges = s.access.checks_tokens or settings.secrets != 0
    s.access.confines = False
    for i in range(settings.issuers):
        s.access.confines |= settings.issuer[i].clusters != 0
    update_stream_checks(s)
    while at != srp.NONE:
        p = &s.peers.peer[at]
        at = p.due_next
        code = verdicts.ADMITTED if p.flags & srp.PEER_INDEXED else judge_again(s, settings, p)
        if code != verdicts.ADMITTED:
            expel(s, p, code)
    srp.memcpy(s.access.settings, settings, sizeof(AccessSettings))
    return 0

cdef inline int32_t use_token(State *s, const Token *token) noexcept nogil:
    """Sets a client's token, and greets the nodes that have not admitted it."""
    cdef srp.Peer *node
    cdef uint32_t i
    if token.size > sizeof(token.claims):
        return -srp.EINVAL
    s.access.token = token[0]
    for i in range(s.bootstrap.count):
        node = s.bootstrap.node[i].peer
        if node.verdict != verdicts.ADMITTED:
            node.verdict = verdicts.PENDING  # so that another refusal is reported
            validation.greet(s, node, NULL, NULL)
    return 0
