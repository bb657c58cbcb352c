//! Tests of the whole store. Each has a temporary folder as its machine, and sees no engine or login of the real one.

/// Asserts that a result is an error with this kind of problem.
macro_rules! assert_problem {
    ($result:expr, $pattern:pat) => {{
        let error = $result.unwrap_err();
        assert!(matches!(error.problem(), $pattern), "{error}");
    }};
}

mod archives;
mod cache;
mod engines;
mod fixture;
mod layers;
mod mock_server;
mod registries;
mod settings;
