//! Verifies passwords without blocking the node's thread.
//!
//! Argon2 is deliberately slow and memory-intensive. Passwords are therefore verified one at a time on another thread,
//! and the results are cached. After a failure, thousands of clients reconnect at once, mostly as the same user, and
//! clients with an outdated password retry forever.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use ring::digest::{self, Digest, SHA256_OUTPUT_LEN};
use tokio::sync::Semaphore;

use crate::{
    platform::Platform,
    routing::{User, equal_in_constant_time},
};

/// The maximum number of cached wrong passwords.
const WRONG_MAX: usize = 1000;

pub(super) struct PasswordVerifier {
    hashing_permit: Semaphore,
    /// For each user, a digest of the stored hash and the password that matched it.
    correct: RefCell<BTreeMap<String, Digest>>,
    /// Digests of a stored hash and a password that did not match it.
    wrong: RefCell<BTreeSet<[u8; SHA256_OUTPUT_LEN]>>,
}

impl Default for PasswordVerifier {
    fn default() -> Self {
        Self { hashing_permit: Semaphore::new(1), correct: RefCell::default(), wrong: RefCell::default() }
    }
}

impl PasswordVerifier {
    /// Returns whether `password` is correct for `user`. `name` is the user name, used as the cache key.
    pub(super) async fn verify<P: Platform>(&self, platform: &P, name: &str, user: User, password: &[u8]) -> bool {
        if !user.hashing.is_slow() {
            return user.verify_password(password);
        }
        let digest = digest::digest(&digest::SHA256, &[&user.password, password].concat());
        let cached = || {
            if self.wrong.borrow().contains(digest.as_ref()) {
                return Some(false);
            }
            let right = self.correct.borrow();
            right.get(name).filter(|known| equal_in_constant_time(known.as_ref(), digest.as_ref())).map(|_| true)
        };
        if let Some(is_valid) = cached() {
            return is_valid;
        }
        let _permit = self.hashing_permit.acquire().await.expect("the semaphore is never closed");
        // Check the cache again: the previous permit holder may have verified the same password.
        if let Some(is_valid) = cached() {
            return is_valid;
        }
        let password = password.to_vec();
        let is_valid = platform.compute(move || user.verify_password(&password)).await;
        if is_valid {
            self.correct.borrow_mut().insert(name.to_owned(), digest);
        } else if let Ok(digest) = digest.as_ref().try_into() {
            let mut wrong = self.wrong.borrow_mut();
            if wrong.len() == WRONG_MAX {
                wrong.clear();
            }
            wrong.insert(digest);
        }
        is_valid
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        platform::{NodeId, real::RealPlatform},
        routing::Hashing,
    };

    #[test]
    #[ignore = "second tier: slow"]
    fn results_are_cached_until_the_password_changes() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let platform = RealPlatform::new(NodeId(1), folder.path()).expect("a platform");
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let user = |password: &[u8]| {
            let password = Hashing::argon2(b"0123456789abcdef", password, 8);
            User { password, hashing: Hashing::Argon2, tags: Vec::new() }
        };
        let guesses: Vec<String> = (0..=WRONG_MAX).map(|number| number.to_string()).collect();
        runtime.block_on(async {
            let passwords = PasswordVerifier::default();
            let is_valid = async |user, password| passwords.verify(&platform, "ann", user, password).await;
            assert!(!is_valid(user(b"new"), b"old").await && passwords.correct.borrow().is_empty());
            assert!(is_valid(user(b"old"), b"old").await && is_valid(user(b"old"), b"old").await);
            assert!(!is_valid(user(b"old"), b"new").await && !is_valid(user(b"new"), b"old").await);
            assert!(is_valid(user(b"new"), b"new").await && !is_valid(user(b"new"), b"old").await);
            let right = passwords.correct.borrow().len();
            let wrong = passwords.wrong.borrow().len();
            assert!(!is_valid(user(b"new"), b"old").await && is_valid(user(b"new"), b"new").await);
            assert_eq!((passwords.correct.borrow().len(), passwords.wrong.borrow().len()), (right, wrong));
            for guess in &guesses {
                assert!(!is_valid(user(b"new"), guess.as_bytes()).await);
            }
            assert!(passwords.wrong.borrow().len() <= WRONG_MAX && is_valid(user(b"new"), b"new").await);
        });
    }
}
