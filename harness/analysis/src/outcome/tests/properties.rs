//! Properties of the exact comparison, on drawn systems.
//!
//! A drawn table has a row for each of three messages. Each cell has a stable value and a part that varies, so the
//! tests know which outcomes are correct.

use chrono::DateTime;
use proptest::{prelude::*, sample::select, test_runner::RngSeed};

use super::{EPOCH, SHIFT_SECONDS, System, parked::parked};
use crate::outcome::{Row, Table, TableKind, Variant, mask::Mask, tokens::Words};

const MESSAGES: u64 = 3;
/// The names that the list of bookkeeping knows, and some that it does not.
const NAMES: [&str; 16] = [
    "attempts",
    "audit_log",
    "worker",
    "retries",
    "celery_taskmeta",
    "pid",
    "request_id",
    "last_error",
    "a.tmp",
    "orders.lock",
    "tmpab12cd34",
    ".hidden",
    "var/log/app",
    "refunds-20260304.csv",
    "balance",
    "orders",
];

#[derive(Clone, Copy, Debug)]
enum Stable {
    Count,
    Amount,
    Word,
    DateAndTime,
    UnixTime,
    TimeOfDay,
    Uuid,
    Token,
    LogLine,
}

#[derive(Clone, Copy, Debug)]
enum Varying {
    Nothing,
    DateAndTime,
    UnixMilliseconds,
    Uuid,
    Token,
    Sequence,
}

#[derive(Clone, Debug)]
struct Column {
    stable: Stable,
    varying: Varying,
    /// Joins the stable value, `{s}`, and the varying one, `{v}`.
    format: &'static str,
}

#[derive(Clone, Debug)]
struct Design {
    kind: TableKind,
    has_key: bool,
    columns: Vec<Column>,
}

#[derive(Clone, Copy, Debug)]
enum Damage {
    None,
    Value { message: u64, column: usize },
    Loss(u64),
    Repetition(u64),
}

/// The values that differ between the runs of a correct system.
#[derive(Clone, Copy)]
struct World {
    seconds: f64,
    random: u64,
    first_id: u64,
}

const USUAL: World = World { seconds: EPOCH + 1.0, random: 1, first_id: 1 };
const SHIFTED: World = World { seconds: EPOCH + SHIFT_SECONDS + 3.3, random: 2, first_id: 1 };
const ADVANCED: World = World { seconds: EPOCH + 1.1, random: 4, first_id: 2101 };
const AFTER_FAULT: World = World { seconds: EPOCH + 4.7, random: 3, first_id: 2 };

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn names_and_unrelated_data_do_not_change_the_verdict(
        design in design(),
        damage in damage(),
        names in Just(NAMES.to_vec()).prop_shuffle(),
        unrelated_rows in 0..4_u64,
        has_dead_letter: bool,
    ) {
        let plain = ["t", "f", "k", "c0", "c1", "c2"];
        let is_damaged = !matches!(damage, Damage::None);
        prop_assert_eq!(fails(&design, damage, &plain, 0, false), is_damaged);
        prop_assert_eq!(fails(&design, damage, &names, unrelated_rows, has_dead_letter), is_damaged);
    }

    #[test]
    fn a_damaged_stable_value_of_any_form_is_reported(design in design(), message in 0..MESSAGES, column in 0..3_usize) {
        let names = ["t", "f", "k", "c0", "c1", "c2"];
        prop_assert!(!fails(&design, Damage::None, &names, 0, false));
        let damage = Damage::Value { message, column };
        prop_assert!(fails(&design, damage, &names, 0, false));
    }

    #[test]
    fn any_text_is_divided_without_loss_and_masked_without_a_panic(texts in [text(), text(), text()]) {
        let Words { words, punctuation } = Words::of(&texts[0]);
        let joined: String = punctuation.iter().zip(words.iter().chain([&""])).flat_map(|(one, other)| [*one, *other]).collect();
        prop_assert_eq!(&joined, &texts[0]);

        let shift = crate::outcome::mask::Shift { clock_seconds: SHIFT_SECONDS, ..Default::default() };
        let observation = crate::outcome::mask::Observation { before: Some(&texts[0]), after: Some(&texts[1]), shift: &shift };
        if let Some(mask) = Mask::learn(&[observation]) {
            mask.apply(&texts[2]);
        }
    }
}

fn text() -> impl Strategy<Value = String> {
    "(2026-01-01|00:17|1767225601|[-_:.,T é0a9/]){0,12}"
}

fn design() -> impl Strategy<Value = Design> {
    use Stable::{Amount, Count, LogLine, TimeOfDay, UnixTime, Word};
    let stable = [Count, Amount, Word, Stable::DateAndTime, UnixTime, TimeOfDay, Stable::Uuid, Stable::Token, LogLine];
    let varying = [
        Varying::Nothing,
        Varying::DateAndTime,
        Varying::UnixMilliseconds,
        Varying::Uuid,
        Varying::Token,
        Varying::Sequence,
    ];
    let formats =
        ["{s} {v}", "{v} {s}", "/a/{s}/b/{v}", "[#{v}] Re: {s}", r#"{"a":"{s}","b":"{v}"}"#, r#"["{v}","{s}"]"#];

    let column = (select(stable.to_vec()), select(varying.to_vec()), select(formats.to_vec()))
        .prop_map(|(stable, varying, format)| Column { stable, varying, format });
    let kinds = vec![TableKind::Rows, TableKind::Keys, TableKind::Files, TableKind::Calls];
    (select(kinds), any::<bool>(), prop::collection::vec(column, 1..=3)).prop_map(|(kind, has_key, columns)| Design {
        kind,
        has_key,
        columns,
    })
}

fn damage() -> impl Strategy<Value = Damage> {
    prop_oneof![
        Just(Damage::None),
        (0..MESSAGES, 0..3_usize).prop_map(|(message, column)| Damage::Value { message, column }),
        (0..MESSAGES).prop_map(Damage::Loss),
        (0..MESSAGES).prop_map(Damage::Repetition),
    ]
}

/// `names` are those of the table, of the file, of the key and of the columns. The dead letter is one more message.
fn fails(design: &Design, damage: Damage, names: &[&str], unrelated_rows: u64, has_dead_letter: bool) -> bool {
    let data = |world: World, damage: Damage, has_last_message: bool| {
        let mut messages: Vec<u64> = (0..MESSAGES).chain(10..10 + unrelated_rows).collect();
        messages.extend((has_dead_letter && has_last_message).then_some(20));
        match damage {
            Damage::Loss(lost) => messages.retain(|message| *message != lost),
            Damage::Repetition(message) => messages.push(message),
            Damage::None | Damage::Value { .. } => {}
        }
        design.tables(&messages, world, damage, names)
    };

    let mut system = System::of(|variant: &Variant| {
        let world = match variant {
            Variant { is_shifted: true, .. } => SHIFTED,
            Variant { advances_sequences: true, .. } => ADVANCED,
            _ => USUAL,
        };
        Some(data(world, Damage::None, variant.withheld.is_empty()))
    });
    let mut run = data(AFTER_FAULT, damage, false);
    if has_dead_letter {
        system.inputs.parked = Some(parked());
        run.extend(super::tables("queue body = m-20"));
    }

    let judgement = system.judge_tables(run);
    assert!(judgement.undecided.is_empty() && judgement.gaps.is_empty(), "{judgement:?}");
    !judgement.differences.is_empty()
}

impl Design {
    /// Returns the drawn table, and the one whose sequence it quotes.
    fn tables(&self, messages: &[u64], world: World, damage: Damage, names: &[&str]) -> Vec<Table> {
        let mut rows = Vec::new();
        let mut ids = Vec::new();
        for (id, message) in (world.first_id..).zip(messages.iter().copied()) {
            let mut row = Row::from([(names[2].to_owned(), format!("m-{message}"))]);
            if self.kind == TableKind::Files {
                row.insert("path".to_owned(), names[1].to_owned());
            }
            for (index, column) in self.columns.iter().enumerate() {
                let is_damaged = matches!(damage, Damage::Value { message: hit, column }
                    if hit == message && column % self.columns.len() == index);
                let stable = column.stable.text(message + u64::from(is_damaged));
                let varying = column.varying.text(world, 100 * id + index as u64, id);
                row.insert(names[3 + index].to_owned(), column.format.replace("{s}", &stable).replace("{v}", &varying));
            }
            rows.push(row);
            ids.push(Row::from([("id".to_owned(), id.to_string()), ("of".to_owned(), message.to_string())]));
        }

        // Only the first table is damaged.
        if matches!(damage, Damage::Repetition(_)) {
            ids.pop();
        }
        if let Damage::Loss(message) = damage {
            ids.push(Row::from([("id".to_owned(), "99".to_owned()), ("of".to_owned(), message.to_string())]));
        }

        let key = if self.has_key { vec![names[2].to_owned()] } else { Vec::new() };
        let table = |name: &str| Table { store: "db".into(), name: name.into(), ..Table::default() };
        let generated = vec!["id".to_owned()];
        vec![
            Table { kind: self.kind, key, rows, ..table(names[0]) },
            Table { key: generated.clone(), generated, rows: ids, ..table("ids") },
        ]
    }
}

impl Stable {
    /// The next number gives the smallest change.
    fn text(self, number: u64) -> String {
        match self {
            Self::Count => number.to_string(),
            Self::Amount => format!("-19.{number:02}"),
            Self::Word => ["new", "paid", "sent", "failed"][number as usize % 4].to_owned(),
            Self::DateAndTime => format!("2026-01-01 00:00:{number:02}"),
            Self::UnixTime => (EPOCH as u64 + number).to_string(),
            Self::TimeOfDay => format!("9:{number:02}"),
            Self::Uuid => uuid(number),
            Self::Token => token(number),
            Self::LogLine => format!("ERROR freezer {number} is too warm"),
        }
    }
}

impl Varying {
    fn text(self, world: World, draw: u64, id: u64) -> String {
        let milliseconds = (world.seconds * 1000.0) as i64 + draw as i64 % 1000;
        let random = world.random << 32 | draw;
        match self {
            Self::Nothing => String::new(),
            Self::DateAndTime => DateTime::from_timestamp_millis(milliseconds).unwrap().naive_utc().to_string(),
            Self::UnixMilliseconds => milliseconds.to_string(),
            Self::Uuid => uuid(random),
            Self::Token => token(random),
            Self::Sequence => format!("INV{id:06}"),
        }
    }
}

fn scrambled(seed: u64) -> u128 {
    (u128::from(seed) + 1)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835)
        .rotate_left(41)
        .wrapping_mul(0x2545_f491_4f6c_dd1d)
}

fn uuid(seed: u64) -> String {
    let hex = format!("{:032x}", scrambled(seed));
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// Returns 16 characters of the alphabet for URLs.
fn token(seed: u64) -> String {
    const ALPHABET: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    (0..16).map(|index| char::from(ALPHABET[(scrambled(seed) >> (32 + 6 * index)) as usize % 64])).collect()
}
