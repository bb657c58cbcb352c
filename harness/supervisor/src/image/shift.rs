//! The ways in which a 64-bit word can hold a time, and how it changes if the program starts later.
//!
//! The first prelude begins at a full second, any other at a full millisecond, and none reaches the next second. So
//! each way has an exact rule. The exception is a floating-point number that two formulas both explain: its last bit
//! may differ.

use crate::clock::{MILLISECOND, Nanos, SECOND};

const MICROSECOND: Nanos = 1_000;
/// CPython stores an integer in digits of this many bits, each in 32 bits.
const DIGIT_BITS: u32 = 30;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Shift {
    Integer(Part),
    /// The two lowest digits of one of CPython's integers.
    Digits(Part),
    /// It may be negated.
    Float(Part),
    /// Nanoseconds as a floating-point number, divided by 10⁹, and then multiplied by this.
    FloatSeconds(f64),
    /// Two 32-bit integers. One is often a later value that has overwritten half of a time.
    Halves {
        low: Option<Part>,
        high: Option<Part>,
    },
    /// Nanoseconds on the stack, of which a smaller value has overwritten this many low bytes. They are never read
    /// again.
    Overwritten {
        bytes: u32,
    },
    /// The hour, minute and second of one of CPython's `datetime` objects, in the three highest bytes.
    TimeOfDay,
    /// Its microseconds, in the three lowest bytes, in big-endian order.
    DatetimeMicroseconds,
}

/// What a number counts.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Part {
    /// Whole units of this length.
    Whole(Nanos),
    /// Such units since the last full second.
    Fraction(Nanos),
}

const PARTS: [Part; 7] = [
    Part::Whole(1),
    Part::Whole(MICROSECOND),
    Part::Whole(MILLISECOND),
    Part::Whole(SECOND),
    Part::Fraction(1),
    Part::Fraction(MICROSECOND),
    Part::Fraction(MILLISECOND),
];

impl Part {
    fn of(self, delay: Nanos) -> u64 {
        match self {
            Self::Whole(unit) => delay / unit,
            Self::Fraction(unit) => delay % SECOND / unit,
        }
    }
}

impl Shift {
    /// Finds the rule by which `first` becomes `second` if the program starts `delay` later.
    pub fn between(first: u64, second: u64, delay: Nanos) -> Option<Self> {
        let whole_words = [Self::Integer, Self::Digits, Self::Float].into_iter().flat_map(|way| PARTS.map(way));
        let parts = || [None].into_iter().chain(PARTS.map(Some));
        let halves = parts().flat_map(|low| parts().map(move |high| Self::Halves { low, high }));
        let others = [Self::FloatSeconds(1.0), Self::FloatSeconds(1e3), Self::TimeOfDay, Self::DatetimeMicroseconds];
        let mut exact = whole_words.chain(others).chain(halves);
        exact.find(|shift| shift.apply(first, delay) == Some(second)).or_else(|| {
            // The lost bytes may have caused a carry.
            let fits = |bytes: &u32| {
                let sum = Self::Overwritten { bytes: *bytes }.apply(first, delay);
                sum.and_then(|sum| second.checked_sub(sum)).is_some_and(|rest| rest == 0 || rest == 1 << (8 * bytes))
            };
            (1..=4).find(fits).map(|bytes| Self::Overwritten { bytes })
        })
    }

    /// Returns the word for a start that is `delay` later, or `None` if `word` is not of this kind.
    pub fn apply(self, word: u64, delay: Nanos) -> Option<u64> {
        let low = word as u32;
        let high = (word >> 32) as u32;
        let join = |low: u32, high: u32| u64::from(high) << 32 | u64::from(low);
        match self {
            Self::Integer(part) => word.checked_add(part.of(delay)),
            Self::Digits(part) => {
                let sum = (u64::from(high) << DIGIT_BITS | u64::from(low)) + part.of(delay);
                let are_digits = (low | high) >> DIGIT_BITS == 0 && sum >> (2 * DIGIT_BITS) == 0;
                are_digits.then(|| join(sum as u32 % (1 << DIGIT_BITS), (sum >> DIGIT_BITS) as u32))
            }
            Self::Float(part) => {
                let value = f64::from_bits(word);
                let sum = value + (part.of(delay) as f64).copysign(value);
                // With another exponent, the program would have rounded differently.
                let has_same_exponent = (sum.to_bits() ^ word) >> (f64::MANTISSA_DIGITS - 1) == 0;
                (has_same_exponent || value.fract() == 0.0).then_some(sum.to_bits())
            }
            Self::FloatSeconds(factor) => {
                let to_word = |nanos: Nanos| (nanos as f64 / SECOND as f64 * factor).to_bits();
                // Every time that a program reads is a whole number of microseconds.
                let nanos = ((f64::from_bits(word) * (1e6 / factor)).round() as u64).checked_mul(MICROSECOND)?;
                nanos.checked_add(delay).filter(|_| to_word(nanos) == word).map(to_word)
            }
            Self::Halves { low: low_part, high: high_part } => {
                let add = |half: u32, part: Option<Part>| half.wrapping_add(part.map_or(0, |it| it.of(delay) as u32));
                Some(join(add(low, low_part), add(high, high_part)))
            }
            Self::Overwritten { bytes } => word.checked_add(delay >> (8 * bytes) << (8 * bytes)),
            Self::TimeOfDay => {
                let mut bytes = word.to_le_bytes();
                let [.., hour, minute, second] = bytes.map(u64::from);
                let sum = (hour * 60 + minute) * 60 + second + delay / SECOND;
                bytes[5..].copy_from_slice(&[sum / 3600, sum / 60 % 60, sum % 60].map(|part| part as u8));
                (minute < 60 && second < 60 && sum < 24 * 3600).then_some(u64::from_le_bytes(bytes))
            }
            Self::DatetimeMicroseconds => {
                let fraction = Part::Fraction(MICROSECOND).of(delay) << 40;
                word.swap_bytes().checked_add(fraction).map(u64::swap_bytes)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{super::SECOND_TIME, *};

    const WALL: Nanos = 1_767_225_600 * SECOND + 12_345 * MICROSECOND;
    const MONOTONIC: Nanos = 1_000_000 * SECOND + 12_345 * MICROSECOND;
    const DELAYS: [Nanos; 4] = [0, MILLISECOND, 4_650 * MILLISECOND, 3_599_899 * MILLISECOND];

    fn digits(value: u64) -> u64 {
        (((value >> 30) % (1 << 30)) << 32) | (value % (1 << 30))
    }

    #[test]
    fn a_rule_from_two_starts_predicts_every_other_start() {
        let representations: [fn(Nanos) -> u64; 14] = [
            |time| (-((time / MILLISECOND) as f64)).to_bits(),
            |time| {
                let seconds = time / SECOND % 100_000;
                u64::from_le_bytes(
                    [0, 7, 234, 1, 1, seconds / 3600 % 24, seconds / 60 % 60, seconds % 60].map(|it| it as u8),
                )
            },
            |time| ((time % SECOND / MICROSECOND) << 40).swap_bytes(),
            |time| time,
            |time| time / MILLISECOND + 5_000,
            |time| time / SECOND,
            |time| time % SECOND,
            |time| ((time % SECOND / MICROSECOND) << 32) | (time / SECOND),
            |time| (0x7fff << 32) | (time % (1 << 32)),
            digits,
            |time| digits(time / SECOND),
            |time| (time as f64 / 1e9).to_bits(),
            |time| ((time / MILLISECOND) as f64).to_bits(),
            |time| ((time / MICROSECOND) as f64 / 1e3).to_bits(),
        ];
        for (index, store) in representations.into_iter().enumerate() {
            for time in [WALL, MONOTONIC] {
                let shift = Shift::between(store(time), store(time + SECOND_TIME), SECOND_TIME).unwrap();
                for delay in DELAYS {
                    assert_eq!(shift.apply(store(time), delay), Some(store(time + delay)), "{index}: {shift:?}");
                }
            }
        }
    }

    #[test]
    fn milliseconds_that_were_computed_from_seconds_are_right_up_to_their_last_bit() {
        let store = |time: Nanos| (time as f64 / 1e9 * 1e3).to_bits();
        for time in (0..500).map(|reads| MONOTONIC + reads * MICROSECOND) {
            let shift = Shift::between(store(time), store(time + SECOND_TIME), SECOND_TIME).unwrap();
            for delay in DELAYS {
                assert!(shift.apply(store(time), delay).unwrap().abs_diff(store(time + delay)) <= 1, "{time}");
            }
        }
    }

    #[test]
    fn a_time_whose_low_bytes_are_overwritten_is_recognised() {
        let store = |time: Nanos| (time & !0xffff) | 0x0102;
        let shift = Shift::between(store(MONOTONIC), store(MONOTONIC + SECOND_TIME), SECOND_TIME);
        assert_eq!(shift, Some(Shift::Overwritten { bytes: 2 }));
    }

    #[test]
    fn other_functions_of_the_time_have_no_rule() {
        let representations: [fn(Nanos) -> u64; 5] = [
            |time| u64::from_ne_bytes(format!("{:08}", time / SECOND % 86_400).into_bytes().try_into().unwrap()),
            |time| time / SECOND / 60,
            |time| time / SECOND % 60,
            |time| time.wrapping_mul(6_364_136_223_846_793_005),
            |time| (time + SECOND / 2) / SECOND,
        ];
        for store in representations {
            assert_eq!(Shift::between(store(WALL), store(WALL + SECOND_TIME), SECOND_TIME), None);
        }
    }
}
