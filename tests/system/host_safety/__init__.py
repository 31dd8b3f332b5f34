"""Jobs do no harm to the requests and tasks of the program that hosts them."""
