//! Remedies in the refusals that the cluster stores as text.

/// Returns true if a refusal has a remedy of its own, which follows a semicolon.
pub(crate) fn has_remedy(refusal: &str) -> bool {
    refusal.contains(';')
}
