"""The backend `sim`, which runs the reference store's real code on simulated machines in virtual time."""
