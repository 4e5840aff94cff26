"""Child processes and their descendants, which must not outlive this process."""
