//! Names and classifies the SQL of PostgreSQL and MySQL. It reads tokens, not a grammar, so it accepts any text.

mod classify;
mod functions;
mod lexer;
mod shape;

use std::collections::BTreeMap;

use self::{
    classify::{Class, classify, never_waits, replaces_rows},
    lexer::Token,
};
use crate::wire::{Request, RequestKind, Transaction, values::Values};

/// The most prepared statements or portals that are remembered for a connection.
const PREPARED_MAX: usize = 4096;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Dialect {
    Postgres,
    MySql { has_backslash_escapes: bool },
}

/// The text of one request, which may have several statements.
#[derive(Clone)]
pub(crate) struct Query {
    request: Request,
    pub values: Values,
    pub outline: Outline,
    /// The query takes locks and does not control the transaction, so a failing statement can stand in for it.
    pub may_deadlock: bool,
}

/// The facts about a query that a decoder needs to interpret its reply.
#[derive(Clone, Copy)]
pub(crate) struct Outline {
    pub kind: RequestKind,
    /// The index of the most significant statement, whose result becomes the reply.
    pub main_statement: usize,
    /// The outcome that a COMMIT or ROLLBACK asks for, unless a write follows it.
    pub ending: Option<Transaction>,
    /// Every statement only reads or changes rows, so it cannot commit a transaction in progress.
    pub is_row_access: bool,
}

impl Query {
    pub fn parse(text: &[u8], dialect: Dialect) -> Self {
        let text = String::from_utf8_lossy(text);
        let tokens = lexer::tokens(&text, dialect);
        let mut main = Class::new("empty query", RequestKind::Health);
        let mut outline = Outline { is_row_access: true, ..Outline::of(main.kind) };
        let mut shape = String::new();
        let mut values = Values::default();
        let mut takes_locks = false;
        let mut controls_transaction = false;
        for (index, statement) in statements(&tokens).into_iter().enumerate() {
            let class = classify(statement);
            match class.kind {
                RequestKind::Commit => outline.ending = Some(Transaction::Committed),
                RequestKind::Rollback => outline.ending = Some(Transaction::RolledBack),
                RequestKind::Write | RequestKind::Accumulate => outline.ending = None,
                _ => {}
            }
            outline.is_row_access &= statement[0].is_any(&["SELECT", "INSERT", "UPDATE", "DELETE", "REPLACE", "WITH"]);
            takes_locks |= class.takes_locks && !never_waits(statement);
            controls_transaction |= (RequestKind::Begin..=RequestKind::Rollback).contains(&class.kind);
            if index > 0 {
                shape.push_str("; ");
            }
            shape::append(&mut shape, statement);
            add_values(&mut values, statement);
            if index == 0 || class.significance() > main.significance() {
                outline.kind = class.kind;
                outline.main_statement = index;
                main = class;
            }
        }

        if main.kind == RequestKind::Accumulate && replaces_rows(&main, &tokens) {
            main.kind = RequestKind::Write;
        }
        let request = Request::new(&main.name, &shape, main.kind);
        Self { request, values, outline, may_deadlock: takes_locks && !controls_transaction }
    }

    /// A request of the protocol itself, which has no SQL.
    pub fn named(name: &str, kind: RequestKind) -> Self {
        Self {
            request: Request::named(name, kind),
            values: Values::default(),
            outline: Outline::of(kind),
            may_deadlock: false,
        }
    }

    /// Stands for a prepared statement that is not remembered.
    pub fn forgotten() -> Self {
        Self::named("EXECUTE", RequestKind::Unknown)
    }

    /// The request that only prepares this query.
    pub fn preparation(&self) -> Self {
        let request = Request::new("PREPARE", &format!("PREPARE {}", self.request.shape), RequestKind::Session);
        Self { request, ..Self::named("PREPARE", RequestKind::Session) }
    }

    pub fn request(&mut self) -> Request {
        Request { values: self.values.take_new(), ..self.request.clone() }
    }
}

impl Outline {
    fn of(kind: RequestKind) -> Self {
        Self { kind, main_statement: 0, ending: None, is_row_access: false }
    }
}

/// Remembers a prepared statement or a portal. If there are too many, it forgets another one.
pub(crate) fn remember<T>(prepared: &mut BTreeMap<u64, T>, key: u64, value: T) {
    if prepared.len() >= PREPARED_MAX && !prepared.contains_key(&key) {
        prepared.pop_first();
    }
    prepared.insert(key, value);
}

/// Splits at semicolons. The body of a routine, from its `BEGIN`, extends to the end of the text.
fn statements<'t, 'a>(tokens: &'t [Token<'a>]) -> Vec<&'t [Token<'a>]> {
    let mut statements = Vec::new();
    let mut start = 0;
    for statement in tokens.split(|token| token.is(";")) {
        if let [verb, rest @ ..] = statement {
            if verb.is_any(&["CREATE", "BEGIN"]) && rest.iter().any(|token| token.is_any(&["BEGIN", "ATOMIC"])) {
                statements.push(&tokens[start..]);
                break;
            }
            statements.push(statement);
        }
        start += statement.len() + 1;
    }
    statements
}

fn add_values(values: &mut Values, statement: &[Token]) {
    let sets_password = statement[0].is_any(&["CREATE", "ALTER", "SET", "GRANT"])
        && statement.iter().any(|token| token.is_any(&["PASSWORD", "IDENTIFIED"]));
    if sets_password {
        return;
    }
    if let Some(name) = shape::generated_name(statement).and_then(|index| statement[index].identifier()) {
        values.add(name.as_bytes());
    }
    for token in statement {
        if let Token::Value(text) = token {
            values.add(text.as_bytes());
        }
    }
}
