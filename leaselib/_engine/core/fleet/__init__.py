"""How an instance takes part in the fleet: presence reports, registration, operator actions and the scan election."""
