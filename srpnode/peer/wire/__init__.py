"""Events as packets: signed, sealed and fragmented."""
