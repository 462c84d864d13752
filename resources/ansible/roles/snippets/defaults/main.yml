# The database server, to check its snippets.
snippets_server: ""
