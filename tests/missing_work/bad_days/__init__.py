"""Random days of a Flask application in a `Simulation`, whose operator repairs what is missing."""
