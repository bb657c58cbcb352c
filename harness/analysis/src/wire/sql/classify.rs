//! Derives the name and the kind of one SQL statement from its tokens.

use super::{
    functions::unknown_calls,
    lexer::{Token, group_length, top_level},
};
use crate::wire::RequestKind::{
    self, Accumulate, Begin, Commit, Health, Read, Rollback, RollbackToSavepoint, Savepoint, Session, Unknown, Write,
};

/// The most writes of one `WITH` that are examined, which keeps the time linear.
const NESTED_WRITES_MAX: usize = 16;
const SESSION_VERBS: &[&str] =
    &["SET", "SHOW", "RESET", "USE", "DISCARD", "DEALLOCATE", "CLOSE", "LISTEN", "UNLISTEN", "DESCRIBE", "DESC"];
const WRITE_VERBS: &[&str] = &["DO", "NOTIFY", "GRANT", "REVOKE", "COMMENT", "RENAME", "REFRESH", "VACUUM", "ANALYZE"];
/// Words that may stand between a verb and its table.
const MODIFIERS: &[&str] =
    &["INTO", "FROM", "ONLY", "TABLE", "TABLES", "IGNORE", "LOW_PRIORITY", "HIGH_PRIORITY", "QUICK"];
const CATALOGS: &[&str] = &["pg_catalog", "information_schema", "performance_schema"];
const SESSION_FUNCTIONS: &[&str] = &[
    "version",
    "database",
    "schema",
    "connection_id",
    "current_schema",
    "current_schemas",
    "current_database",
    "current_user",
    "current_setting",
    "set_config",
    "to_regtype",
    "pg_backend_pid",
    "pg_is_in_recovery",
    "pg_advisory_unlock_all",
];
const LOCK_FUNCTIONS: &[&str] = &["pg_advisory_lock", "pg_advisory_xact_lock"];
/// These pass a number on, so `COALESCE(n, 0) + 1` still adds to `n`.
const TRANSPARENT_FUNCTIONS: &[&str] = &["COALESCE", "IFNULL", "CAST", "ROUND"];

pub(super) struct Class {
    pub name: String,
    pub kind: RequestKind,
    /// The statement may wait for a lock, and so be the victim of a deadlock.
    pub takes_locks: bool,
}

impl Class {
    pub fn new(name: &str, kind: RequestKind) -> Self {
        Self { name: name.to_owned(), kind, takes_locks: kind.is_write() }
    }

    /// Orders the statements of one query.
    pub fn significance(&self) -> Option<usize> {
        [Session, Health, Savepoint, Begin, Read, RollbackToSavepoint, Rollback, Commit, Unknown, Write, Accumulate]
            .iter()
            .position(|kind| *kind == self.kind)
    }

    /// Names a statement after its verb and the table at the start of `tokens`.
    fn on_table(verb: &str, tokens: &[Token], kind: RequestKind) -> Self {
        let modifiers = tokens.iter().take_while(|token| token.is_any(MODIFIERS)).count();
        match unqualified(&tokens[modifiers..]) {
            Some(table) => Self::new(&format!("{verb} {table}"), kind),
            None => Self::new(verb, kind),
        }
    }
}

pub(super) fn classify(tokens: &[Token]) -> Class {
    let parentheses = tokens.iter().take_while(|token| token.is("(")).count();
    let [Token::Word(verb), rest @ ..] = &tokens[parentheses..] else { return Class::new("statement", Unknown) };
    let verb = verb.to_ascii_uppercase();
    let verb = verb.as_str();
    let has = |word: &str| top_level(rest).any(|(_, token)| token.is(word));
    match verb {
        "SELECT" | "VALUES" => select(rest),
        "WITH" => nested_write(rest).unwrap_or_else(|| select(rest)),
        "INSERT" => Class::on_table(verb, rest, insert_kind(rest)),
        "UPDATE" | "MERGE" => {
            let accumulates = after(rest, "SET").is_some_and(has_accumulating_assignment);
            Class::on_table(verb, rest, if accumulates { Accumulate } else { Write })
        }
        "DELETE" | "REPLACE" | "TRUNCATE" | "CALL" => Class::on_table(verb, rest, Write),
        "COPY" => Class::on_table(verb, rest, if has("FROM") { Accumulate } else { Read }),
        "LOAD" if has("INTO") => Class::on_table(verb, after(rest, "INTO").unwrap_or_default(), Accumulate),
        "CREATE" | "ALTER" | "DROP" => match rest {
            [Token::Word(object), ..] if !object.eq_ignore_ascii_case("OR") => {
                Class::new(&format!("{verb} {}", object.to_ascii_uppercase()), Write)
            }
            _ => Class::new(verb, Write),
        },
        "BEGIN" if has("ATOMIC") => Class::new("BEGIN NOT ATOMIC", Write),
        "BEGIN" => Class::new("BEGIN", Begin),
        "START" if has("TRANSACTION") => Class::new("BEGIN", Begin),
        "COMMIT" | "END" => Class::new("COMMIT", Commit),
        "ROLLBACK" if has("TO") => Class::new("ROLLBACK TO SAVEPOINT", RollbackToSavepoint),
        "ROLLBACK" | "ABORT" => Class::new("ROLLBACK", Rollback),
        "SAVEPOINT" => Class::new(verb, Savepoint),
        "RELEASE" => Class::new("RELEASE SAVEPOINT", Session),
        "PREPARE" if !has("TRANSACTION") => Class::new(verb, Session),
        "LOCK" => Class { takes_locks: true, ..Class::on_table(verb, rest, Read) },
        "EXPLAIN" if rest.iter().any(|token| token.is("ANALYZE")) => Class::new(verb, Unknown),
        "DECLARE" | "FETCH" | "MOVE" | "EXPLAIN" | "TABLE" => Class::new(verb, Read),
        _ if SESSION_VERBS.contains(&verb) => Class::new(verb, Session),
        _ if WRITE_VERBS.contains(&verb) => Class { takes_locks: false, ..Class::new(verb, Write) },
        _ => Class::new(verb, Unknown),
    }
}

/// Returns whether a statement skips locked rows or fails at once. It then cannot be the victim of a deadlock.
pub(super) fn never_waits(tokens: &[Token]) -> bool {
    tokens.windows(2).any(|pair| pair[1].is("NOWAIT") || (pair[0].is("SKIP") && pair[1].is("LOCKED")))
}

/// Returns whether `write` is an `INSERT` into a table from which the same request deletes.
pub(super) fn replaces_rows(write: &Class, tokens: &[Token]) -> bool {
    let deletions = (0..tokens.len()).filter(|&index| tokens[index].is_any(&["DELETE", "TRUNCATE"]));
    deletions
        .take(NESTED_WRITES_MAX)
        .any(|index| Class::on_table("INSERT", &tokens[index + 1..], Write).name == write.name)
}

fn select(tokens: &[Token]) -> Class {
    let mut sources = (1..tokens.len()).filter(|&index| tokens[index - 1].is_any(&["FROM", "JOIN"]));
    let reads_catalog = sources.clone().any(|index| {
        tokens[index].identifier().is_some_and(|name| name.starts_with("pg_") || is_among(name, CATALOGS))
    });
    let outer_source = after(tokens, "FROM").filter(|source| unqualified(source).is_some());
    let source =
        outer_source.or_else(|| sources.find_map(|index| unqualified(&tokens[index..]).map(|_| &tokens[index..])));
    let Some(source) = source.filter(|source| !source[0].is("DUAL")) else { return select_without_table(tokens) };
    let takes_locks = tokens.windows(2).any(|pair| {
        (pair[0].is("FOR") && pair[1].is_any(&["UPDATE", "SHARE", "NO", "KEY"]))
            || (pair[0].is("LOCK") && pair[1].is("IN"))
    });

    let kind = if reads_catalog {
        Session
    } else if may_write(tokens) {
        Unknown
    } else {
        Read
    };
    Class { takes_locks, ..Class::on_table("SELECT", source, kind) }
}

/// A `SELECT` can write through a function in any of its clauses, or with `INTO`.
fn may_write(tokens: &[Token]) -> bool {
    unknown_calls(tokens).any(|name| !is_among(name, SESSION_FUNCTIONS)) || after(tokens, "INTO").is_some()
}

fn select_without_table(tokens: &[Token]) -> Class {
    if matches!(tokens, [Token::Value(_), rest @ ..] if rest.iter().all(|token| token.identifier().is_some())) {
        return Class::new("SELECT 1", Health);
    }
    let Some(function) = unqualified(tokens) else {
        return Class::new("SELECT", if may_write(tokens) { Unknown } else { Read });
    };

    let takes_locks = is_among(function, LOCK_FUNCTIONS);
    let kind = if function.starts_with("@@") || is_among(function, SESSION_FUNCTIONS) {
        Session
    } else if is_among(function, &["pg_notify", "nextval", "setval"]) {
        Write
    } else if may_write(tokens) {
        Unknown
    } else {
        Read
    };
    Class { takes_locks, ..Class::on_table("SELECT", tokens, kind) }
}

/// Returns the most significant write in a `WITH` statement.
fn nested_write(tokens: &[Token]) -> Option<Class> {
    let starts_write = |&index: &usize| {
        tokens[index - 1].is_any(&["(", ")"]) && tokens[index].is_any(&["INSERT", "UPDATE", "DELETE", "MERGE"])
    };
    let writes = (1..tokens.len()).filter(starts_write).take(NESTED_WRITES_MAX);
    let classes = writes.map(|index| {
        let class = classify(&tokens[index..]);
        // The reply counts the rows of the outer statement, so it does not show whether an inner one changed any.
        if tokens[index - 1].is("(") { Class { kind: Write, ..class } } else { class }
    });
    classes.min_by_key(|class| std::cmp::Reverse(class.significance()))
}

fn insert_kind(tokens: &[Token]) -> RequestKind {
    let Some(update) = after(tokens, "UPDATE") else { return Accumulate };
    let assignments = match update {
        [first, rest @ ..] if first.is("SET") => rest,
        // `INSERT … SELECT … FOR UPDATE` is not an upsert.
        _ if after(tokens, "DUPLICATE").is_none() => return Accumulate,
        _ => update,
    };
    if has_accumulating_assignment(assignments) { Accumulate } else { Write }
}

fn has_accumulating_assignment(tokens: &[Token]) -> bool {
    let mut start = 0;
    let mut end = 0;
    for (index, token) in top_level(tokens) {
        if token.is_any(&["WHERE", "FROM", "RETURNING", "ORDER", "LIMIT"]) {
            break;
        }
        if token.is(",") {
            if accumulates(&tokens[start..index]) {
                return true;
            }
            start = index + 1;
        }
        end = index + 1;
    }
    accumulates(&tokens[start..end])
}

/// Whether `column = expression` is arithmetic on the old value, as in `n = n + 1`. Others may be idempotent.
fn accumulates(assignment: &[Token]) -> bool {
    let Some(column) = unqualified(assignment) else { return false };
    let Some(equals) = assignment.iter().position(|token| token.is("=")) else { return false };
    let mut expression = &assignment[equals + 1..];
    let mut reads_column = false;
    let mut computes = false;
    while let [first, rest @ ..] = expression {
        expression = match rest {
            // The row that an upsert tried to insert is not the old value.
            [Token::Symbol("."), _, later @ ..] if first.is_any(&["EXCLUDED", "NEW"]) => later,
            [Token::Symbol("("), ..] if first.is("VALUES") => &rest[group_length(rest)..],
            [Token::Symbol("("), ..] if first.identifier().is_some() => {
                if !first.is_any(TRANSPARENT_FUNCTIONS) {
                    return false;
                }
                rest
            }
            _ if first.is_any(&["CASE", "SELECT", "||"]) => return false,
            // Subtracting a name removes that key from a JSON value.
            [Token::Value(text), ..] if first.is("-") && text.starts_with(char::is_alphabetic) => return false,
            _ => {
                reads_column |= first.identifier().is_some_and(|name| name.eq_ignore_ascii_case(column));
                computes |= first.is_any(&["+", "-", "*", "/"]);
                rest
            }
        };
    }

    // In `COALESCE(due, day + 1)`, the arithmetic is not on the column.
    let [first, rest @ ..] = &assignment[equals + 1..] else { return false };
    let is_one_call = first.is_any(&["COALESCE", "IFNULL"]) && group_length(rest) == rest.len();
    reads_column && computes && !is_one_call
}

/// Returns the tokens after the first `keyword` outside of parentheses.
fn after<'t, 'a>(tokens: &'t [Token<'a>], keyword: &str) -> Option<&'t [Token<'a>]> {
    top_level(tokens).find(|(_, token)| token.is(keyword)).map(|(index, _)| &tokens[index + 1..])
}

/// Returns the last part of the name at the start of `tokens`: `orders` for `public.orders`.
fn unqualified<'a>(mut tokens: &[Token<'a>]) -> Option<&'a str> {
    for _qualifier in ["database", "schema", "table"] {
        if let [_, Token::Symbol("."), rest @ ..] = tokens {
            tokens = rest;
        }
    }
    tokens.first()?.identifier()
}

fn is_among(name: &str, names: &[&str]) -> bool {
    names.iter().any(|known| known.eq_ignore_ascii_case(name))
}
