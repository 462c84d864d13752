"""Output for the terminal and Jenkins: text, JSON and HTML reports."""
