//! Conversations of real clients and servers. A request that was refused by closing has no reply.

use ferret_analysis::wire::Word;

use crate::conversation::{RECORDINGS, observe, recording, split};

const UUID: &str = "0b9f6a52-7c1e-4d3a-9e55-2f8c41d7a6b0";

#[test]
fn recordings_give_their_requests() {
    for name in RECORDINGS {
        insta::assert_snapshot!(name, observe(&recording(name)).transcript());
    }
}

#[test]
fn single_bytes_give_the_same_requests() {
    for name in RECORDINGS {
        let chunks = recording(name);
        assert_eq!(observe(&split(&chunks, &[1])).without_errors(), observe(&chunks).without_errors(), "{name}");
    }
}

#[test]
fn values_are_found_in_every_encoding() {
    let cases: [(&str, &str, &[&str]); 8] = [
        ("psycopg", "INSERT orders", &["order-3", "70001", UUID]),
        ("psycopg", "COPY orders", &["order-8"]),
        ("asyncpg", "UPDATE orders", &["order-3", "70001", UUID]),
        ("mysql2-mariadb", "UPDATE orders", &["order-3", "70001"]),
        ("mysql2-mysql", "UPDATE orders", &["order-3", "70001"]),
        ("redis-py-resp3", "SETEX celery-task-meta-*", &["order-3"]),
        ("requests-503", "POST /v1/charges", &["order-3", "70001"]),
        ("requests-503", "PUT /orders/*/tracking", &["order-3", UUID]),
    ];
    for (file, name, words) in cases {
        let request = observe(&recording(file)).requests.into_iter().find(|request| request.name == name).unwrap();
        assert!(words.iter().all(|word| request.values.contains(&Word::of(word))), "{file}: {name}");
    }
    assert_eq!(observe(&recording("requests-503")).requests[2].idempotency_key, Some(Word::of(UUID)));
}

#[test]
fn passwords_are_not_even_hashed_and_values_are_not_text() {
    for name in RECORDINGS {
        let observed = observe(&recording(name));
        assert!(observed.requests.iter().all(|request| !request.values.contains(&Word::of("not-a-secret"))), "{name}");
        let text = observed.transcript();
        assert!(
            ["not-a-secret", "order-3", "70001", "alice", UUID].iter().all(|value| !text.contains(value)),
            "{text}"
        );
    }
}
