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

pub(super) struct Passwords {
    turn: Semaphore,
    /// For each user, a digest of the stored hash and the password that matched it.
    right: RefCell<BTreeMap<String, Digest>>,
    /// Digests of a stored hash and a password that did not match it.
    wrong: RefCell<BTreeSet<[u8; SHA256_OUTPUT_LEN]>>,
}

impl Default for Passwords {
    fn default() -> Self {
        Self { turn: Semaphore::new(1), right: RefCell::default(), wrong: RefCell::default() }
    }
}

impl Passwords {
    /// Returns whether `password` is correct for `user`. `name` is the user name, used as the cache key.
    pub(super) async fn fits<P: Platform>(&self, platform: &P, name: &str, user: User, password: &[u8]) -> bool {
        if !user.hashing.is_slow() {
            return user.knows(password);
        }
        let digest = digest::digest(&digest::SHA256, &[&user.password, password].concat());
        let remembered = || {
            if self.wrong.borrow().contains(digest.as_ref()) {
                return Some(false);
            }
            let right = self.right.borrow();
            right.get(name).filter(|known| equal_in_constant_time(known.as_ref(), digest.as_ref())).map(|_| true)
        };
        if let Some(fits) = remembered() {
            return fits;
        }
        let _turn = self.turn.acquire().await.expect("the semaphore is never closed");
        // Check the cache again: the previous permit holder may have verified the same password.
        if let Some(fits) = remembered() {
            return fits;
        }
        let password = password.to_vec();
        let fits = platform.compute(move || user.knows(&password)).await;
        if fits {
            self.right.borrow_mut().insert(name.to_owned(), digest);
        } else if let Ok(digest) = digest.as_ref().try_into() {
            let mut wrong = self.wrong.borrow_mut();
            if wrong.len() == WRONG_MAX {
                wrong.clear();
            }
            wrong.insert(digest);
        }
        fits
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
    fn what_came_of_a_password_is_remembered_until_the_user_has_another() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let platform = RealPlatform::new(NodeId(1), folder.path()).expect("a platform");
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let user = |password: &[u8]| {
            let password = Hashing::argon2(b"0123456789abcdef", password, 8);
            User { password, hashing: Hashing::Argon2, tags: Vec::new() }
        };
        let guesses: Vec<String> = (0..=WRONG_MAX).map(|number| number.to_string()).collect();
        runtime.block_on(async {
            let passwords = Passwords::default();
            let fits = async |user, password| passwords.fits(&platform, "ann", user, password).await;
            assert!(!fits(user(b"new"), b"old").await && passwords.right.borrow().is_empty());
            assert!(fits(user(b"old"), b"old").await && fits(user(b"old"), b"old").await);
            assert!(!fits(user(b"old"), b"new").await && !fits(user(b"new"), b"old").await);
            assert!(fits(user(b"new"), b"new").await && !fits(user(b"new"), b"old").await);
            let (right, wrong) = (passwords.right.borrow().len(), passwords.wrong.borrow().len());
            assert!(!fits(user(b"new"), b"old").await && fits(user(b"new"), b"new").await);
            assert_eq!((passwords.right.borrow().len(), passwords.wrong.borrow().len()), (right, wrong));
            for guess in &guesses {
                assert!(!fits(user(b"new"), guess.as_bytes()).await);
            }
            assert!(passwords.wrong.borrow().len() <= WRONG_MAX && fits(user(b"new"), b"new").await);
        });
    }
}
