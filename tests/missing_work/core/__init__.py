"""How instances record missing work and run its repairs, on virtual time."""
