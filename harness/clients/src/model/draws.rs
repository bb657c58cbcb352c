//! The random choices that the model client shares with the generator of programs.

use std::cell::RefCell;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use serde_json::{Value as Json, json};

pub struct Draws(RefCell<Pcg64>);

impl Draws {
    pub fn new(seed: u64) -> Self {
        Self(Pcg64::seed_from_u64(seed).into())
    }

    pub fn below(&self, bound: usize) -> usize {
        self.0.borrow_mut().random_range(0..bound)
    }

    pub fn one_in(&self, parts: usize) -> bool {
        self.below(parts) == 0
    }

    pub fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub fn any<'a, T>(&self, items: &'a mut [T]) -> &'a mut T {
        &mut items[self.below(items.len())]
    }

    /// Returns a JSON object that has each key with probability 1/`parts`, with one of its values.
    pub fn some_of(&self, parts: usize, choices: &Json) -> Json {
        let keys = choices.as_object().into_iter().flatten().filter(|_| self.one_in(parts));
        keys.filter_map(|(key, values)| Some((key.clone(), self.pick(values.as_array()?)))).collect()
    }

    /// Returns keys of a policy that a few small messages reach.
    pub fn limits(&self) -> Json {
        let choices = json!({
            "max-length": [0, 2, 3, 5, 8],
            "max-length-bytes": [30, 60, 100],
            "delivery-limit": [0, 1, 2],
            "overflow": ["drop-head", "reject-publish", "reject-publish-dlx"],
        });
        self.some_of(3, &choices)
    }

    pub fn binding_key(&self) -> String {
        self.words(&["a", "b", "*", "#"])
    }

    pub fn routing_key(&self) -> String {
        self.words(&["a", "b"])
    }

    /// Returns the arguments of a binding to a headers exchange.
    pub fn binding_arguments(&self) -> Json {
        let modes = ["any", "any", "all", "any-with-x", "all-with-x"];
        self.some_of(2, &json!({ "a": [1, "one"], "b": [2.5], "x-c": [true], "x-match": modes }))
    }

    /// Returns headers that match or nearly match [`Self::binding_arguments`].
    pub fn routed_headers(&self) -> Json {
        self.some_of(2, &json!({ "a": [1, "one"], "b": [2.5], "x-c": [true] }))
    }

    fn words(&self, choices: &[&str]) -> String {
        (0..=self.below(3)).map(|_| self.pick(choices)).collect::<Vec<_>>().join(".")
    }
}
