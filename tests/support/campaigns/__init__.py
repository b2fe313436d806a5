"""Long self-tests of Acked, which the targets of the Makefile run as programs."""
