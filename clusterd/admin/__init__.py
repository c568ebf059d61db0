"""Contains the administrative workflows. Commands, web pages and the API call them. They never print or prompt."""
