"""The callbacks and loops of an application, and the rule for when an event is finished."""
