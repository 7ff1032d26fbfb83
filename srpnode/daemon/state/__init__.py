"""What the node keeps over a restart: keys, blocks, known peers and traffic."""
