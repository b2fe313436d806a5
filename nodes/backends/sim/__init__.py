"""The backend `sim`, which runs Acked's own database (`nodes.reference`) on simulated machines in virtual time."""
