//! What several checkers derive from one history is worked out once.

use std::{
    any::{Any, TypeId},
    cell::RefCell,
    collections::BTreeMap,
    rc::Rc,
};

use super::ledger::Ledger;

/// Results, by the functions that made them.
#[derive(Default)]
pub(super) struct Memo(RefCell<BTreeMap<TypeId, Rc<dyn Any>>>);

impl Ledger<'_> {
    /// What `derive` makes of this ledger. It is called the first time only, so it must capture nothing.
    pub(crate) fn once<T: 'static, F: FnOnce(&Ledger<'_>) -> T + 'static>(&self, derive: F) -> Rc<T> {
        const { assert!(size_of::<F>() == 0, "only a plain function is known by its type") };
        let known = self.memo.0.borrow().get(&TypeId::of::<F>()).cloned();
        if let Some(known) = known {
            return known.downcast().expect("a function has one type of result");
        }
        let derived = Rc::new(derive(self));
        self.memo.0.borrow_mut().insert(TypeId::of::<F>(), derived.clone());
        derived
    }
}
