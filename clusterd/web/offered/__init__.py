"""Turns the declaration of an offered command (clusterd/cli/offer.py) into what requests and forms need."""
