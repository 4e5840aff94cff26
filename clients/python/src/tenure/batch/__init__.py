"""Work that runs unattended: jobs, whole outputs, failure hooks and the history of tasks."""
