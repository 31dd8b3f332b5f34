"""Install and run the servers that tests connect to, and inject faults into the network between them."""
