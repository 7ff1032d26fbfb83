"""Which packets are kept, and who gets them."""
