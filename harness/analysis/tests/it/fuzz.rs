//! Seeded property tests. `observe` checks the rules for each input. For a longer run, set `PROPTEST_CASES`.

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
    test_runner::RngSeed,
};

use crate::{
    conversation::{Chunk, RECORDINGS, client, observe, recording, split},
    names::{mysql_query, postgres_query},
    opaque::{grpc, mongodb, tls},
};

const SQL: &str = "SELECT INSERT UPDATE DELETE WITH SET VALUES IN ARRAY FROM INTO ON DUPLICATE KEY CREATE BEGIN ROLLBACK \
    TO SAVEPOINT DECLARE COPY NULL EXCLUDED ( ( ) ) [ ] , ; . = + - -- /* */ :: ' '' \" ` \\ $ $$ $1 $é$ ? @ # E' 1 a é \n";
const REDIS: &str =
    "*0 *1 *2 *3 *-1 $-1 $0 $1 a :0 :1 +OK -ERR _ %1 |1 ~2 >3 $9 subscribe SUBSCRIBE UNSUBSCRIBE MULTI EXEC";

fn any_chunk() -> impl Strategy<Value = Chunk> {
    (any::<bool>(), vec(any::<u8>(), 0..40)).prop_map(|(is_from_client, bytes)| Chunk { is_from_client, bytes })
}

fn words_of(text: &'static str) -> impl Strategy<Value = Vec<&'static str>> {
    vec(select(text.split(' ').collect::<Vec<_>>()), 0..24)
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_chunking_gives_the_same_requests(name in select(&RECORDINGS[..]), lengths in vec(1..60_usize, 1..20)) {
        let chunks = recording(name);
        prop_assert_eq!(observe(&split(&chunks, &lengths)).without_errors(), observe(&chunks).without_errors());
    }

    #[test]
    fn arbitrary_bytes_keep_the_earlier_requests(name in select(&RECORDINGS[..]), end: Index, noise in vec(any_chunk(), 1..8)) {
        let mut chunks = recording(name);
        chunks.truncate(end.index(chunks.len()));
        let earlier = observe(&chunks).requests.len();
        chunks.extend(noise);
        prop_assert!(observe(&chunks).requests.len() >= earlier);
    }

    #[test]
    fn mutated_bytes_keep_the_rules(
        name in select(&RECORDINGS[..]),
        mutations in vec(any::<(Index, Index, u8)>(), 1..12),
        swaps in vec(any::<(Index, Index)>(), 0..3),
        lengths in vec(1..200_usize, 1..8),
    ) {
        let mut chunks = recording(name);
        for (chunk, position, byte) in mutations {
            *position.get_mut(&mut chunk.get_mut(&mut chunks).bytes) = byte;
        }
        let count = chunks.len();
        for (first, second) in swaps {
            chunks.swap(first.index(count), second.index(count));
        }
        let observed = observe(&split(&chunks, &lengths));
        prop_assert!(observed.requests.iter().all(|request| request.name.chars().count() <= 100));
    }

    #[test]
    fn mutated_frames_of_opaque_streams_keep_the_rules(
        mut chunks in select(vec![tls(23), grpc(), mongodb()]),
        mutations in vec(any::<(Index, Index, u8)>(), 0..6),
        lengths in vec(1..90_usize, 1..8),
    ) {
        for (chunk, position, byte) in mutations {
            *position.get_mut(&mut chunk.get_mut(&mut chunks).bytes) = byte;
        }
        observe(&split(&chunks, &lengths));
    }

    #[test]
    fn any_sql_is_a_request(words in words_of(SQL), separator in select(&["", " "][..])) {
        let text = words.join(separator);
        prop_assert!(!postgres_query(&text).name.is_empty() && !mysql_query(&text).name.is_empty());
    }

    #[test]
    fn any_redis_lines_keep_the_rules(turns in vec((any::<bool>(), words_of(REDIS)), 1..6)) {
        let mut chunks = vec![client("PING\r\n")];
        let chunk = |(is_from_client, lines): (bool, Vec<&str>)| Chunk { is_from_client, bytes: (lines.join("\r\n") + "\r\n").into() };
        chunks.extend(turns.into_iter().map(chunk));
        prop_assert_eq!(&observe(&chunks).requests[0].name, "PING");
    }
}
