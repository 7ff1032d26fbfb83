"""The protocols, as the tests and the reference peer speak them."""
