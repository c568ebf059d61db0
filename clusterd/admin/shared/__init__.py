"""Parts that the workflows of several folders use."""
