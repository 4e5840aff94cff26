//! Facts in the refusals that the cluster stores as text.

/// Returns true if a refusal for a quota says that space is lacking, and not, for example, that a task type drains.
pub(crate) fn is_cluster_full(refusal: &str) -> bool {
    refusal.contains("the cluster is full")
}

/// Returns true if a refusal has a remedy of its own, which follows a semicolon.
pub(crate) fn has_remedy(refusal: &str) -> bool {
    refusal.contains(';')
}
