//! Random bytes.

/// A cryptographically secure source of random bytes.
pub trait Random: Send + Sync {
    fn fill(&self, buffer: &mut [u8]);
}
