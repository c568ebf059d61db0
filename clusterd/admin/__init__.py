"""Holds the workflows of administration. Commands, pages and the API use them; they never print or prompt."""
