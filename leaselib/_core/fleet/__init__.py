"""How an instance takes part in the fleet: presence, registration, operator actions and the scan election."""
