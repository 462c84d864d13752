"""What people read: in a terminal, in Jenkins, in the report."""
