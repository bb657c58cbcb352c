//! Caches data that several checkers derive from the same history.

use std::{
    any::{Any, TypeId},
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
};

use super::ledger::Ledger;

/// Cached results, keyed by the type of the function that computed them.
#[derive(Default)]
pub(super) struct Memo(RefCell<BTreeMap<TypeId, Rc<dyn Any>>>);

impl Ledger<'_> {
    /// Returns `derive(self)`, computed on the first call and then cached. The cache key is the type of `derive`, so it
    /// must not capture anything.
    pub(crate) fn memoize<T: 'static, F: FnOnce(&Ledger<'_>) -> T + 'static>(&self, derive: F) -> Rc<T> {
        const { assert!(size_of::<F>() == 0, "a memoized function must not capture anything") };
        let cached = self.memo.0.borrow().get(&TypeId::of::<F>()).cloned();
        if let Some(cached) = cached {
            return cached.downcast().expect("the cached value has the function's return type");
        }
        let derived = Rc::new(derive(self));
        self.memo.0.borrow_mut().insert(TypeId::of::<F>(), derived.clone());
        derived
    }
}
