//! Parses seeds and seed ranges, as options and policies write them.

use crate::plan::SeedRange;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SeedError {
    #[error("this option takes one seed; for several, write --seeds {0}")]
    UnexpectedRange(String),
    #[error("seeds are numbers")]
    NotNumber,
    #[error("write two numbers with `..` between them, such as 1..100")]
    NotRange,
    #[error("`{0}` is not a seed: seeds are numbers")]
    InvalidBound(String),
    #[error("the range ends before it begins: write {last}..{first}")]
    Reversed { first: u64, last: u64 },
}

/// Parses a single seed.
pub fn parse_seed(text: &str) -> Result<u64, SeedError> {
    text.parse().map_err(|_| {
        if text.contains("..") { SeedError::UnexpectedRange(text.to_owned()) } else { SeedError::NotNumber }
    })
}

/// Parses a seed range such as `1..100` or `7..`.
pub fn seed_range(text: &str) -> Result<SeedRange, SeedError> {
    let (first, last) = text.split_once("..").ok_or(SeedError::NotRange)?;
    let number = |text: &str| text.trim().parse::<u64>().map_err(|_| SeedError::InvalidBound(text.to_owned()));
    let first = number(first)?;
    let last = match last.trim_start_matches('=').trim() {
        "" => None,
        last => Some(number(last)?),
    };
    if let Some(last) = last.filter(|last| first > *last) {
        return Err(SeedError::Reversed { first, last });
    }
    Ok(SeedRange { first, last })
}
