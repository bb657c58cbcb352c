//! Items for Ferret's own crates. This module is not a stable interface.

pub use ferret_rabbitmq::installation::{in_home as rabbitmq_in, version as rabbitmq_version};

pub use ferret_load::ClientError;

pub use crate::{
    capabilities::{
        describe_unsupported, explain_unsupported, refusal, supported_scenario, unsupported_steps,
        unsupported_thresholds,
    },
    existing::EndpointError,
    http_api::{ApiError, ApiUrlError},
    load::benchmark::{Benchmark, LoadError, run_benchmark},
    management::{ApiCheckError, check_api},
    rabbitmq::unsupported,
    requirements::{ProbeError, erlang_release, output_of, preload_library},
    runner::{LiveOutcome, LiveRun},
    warren::{NodeError, run_node},
};
