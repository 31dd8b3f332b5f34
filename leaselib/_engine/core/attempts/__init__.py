"""The life cycle and the leases of the attempts that run on this instance."""
