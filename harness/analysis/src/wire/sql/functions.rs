//! Finds the calls of functions that may write. Any function may, except the built-in ones that are listed here.

use super::lexer::{Token, group_length};

/// Words of the grammar that a parenthesis can follow.
const KEYWORDS: &str = "select from join lateral on using where and or not in exists any all some as materialized \
    values row array over filter group by having distinct union intersect except case when then else between like \
    ilike limit offset first next index key partition match against interval zone rollup cube sets varying of to";
const READ_ONLY: &str = "count sum min max avg every bool_and bool_or group_concat coalesce ifnull isnull nullif if \
    greatest least cast convert extract now date time timestamp timezone age year month day hour datediff date_add \
    date_sub date_part date_trunc date_format timestampdiff make_interval clock_timestamp current_timestamp \
    statement_timestamp utc_timestamp unix_timestamp from_unixtime to_char to_date to_timestamp to_json to_jsonb \
    row_to_json lower upper length char_length concat concat_ws substr substring trim left right replace position \
    split_part format encode decode hex unhex md5 hashtext abs round floor ceil mod power random rand uuid \
    gen_random_uuid row_number rank dense_rank lag lead first_value last_value unnest generate_series cardinality \
    string_agg to_tsvector to_tsquery numeric decimal char varchar last_insert_id lastval currval sleep pg_sleep \
    pg_advisory_lock pg_advisory_xact_lock pg_try_advisory_xact_lock";
const READ_ONLY_PREFIXES: [&str; 5] = ["json_", "jsonb_", "array_", "regexp_", "st_"];
/// The longest list of columns of a `WITH` that is recognized, which keeps the time linear.
const COLUMN_TOKENS_MAX: usize = 128;

/// Returns the name of each called function that may write.
pub(super) fn unknown_calls<'a>(tokens: &[Token<'a>]) -> impl Iterator<Item = &'a str> {
    (0..tokens.len()).filter_map(|index| called_at(tokens, index)).filter(|name| !is_known(name))
}

fn called_at<'a>(tokens: &[Token<'a>], index: usize) -> Option<&'a str> {
    let rest = &tokens[index + 1..];
    if !rest.first()?.is("(") {
        return None;
    }

    // An alias can name its columns, and a type can have a length.
    if index > 0 && tokens[index - 1].is_any(&["AS", "::"]) {
        return None;
    }

    // `WITH name (columns) AS (…)` defines a table.
    let rest = &rest[..rest.len().min(COLUMN_TOKENS_MAX)];
    let follows_source = index > 0 && tokens[index - 1].is_any(&["FROM", "JOIN", "LATERAL", "."]);
    if !follows_source && matches!(rest[group_length(rest)..], [word, Token::Symbol("("), ..] if word.is("AS")) {
        return None;
    }
    tokens[index].identifier()
}

fn is_known(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    KEYWORDS.split(' ').chain(READ_ONLY.split(' ')).any(|known| known == name)
        || READ_ONLY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}
