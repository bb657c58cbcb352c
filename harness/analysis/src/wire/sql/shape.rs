//! Writes a statement without its values, so that every run of one code path gives the same text.

use super::lexer::{Token, group_length};
use crate::wire::decoder::SHAPE_CHARACTERS_MAX;

/// Appends the shape of one statement, and stops once `shape` is long enough.
pub(super) fn append(shape: &mut String, tokens: &[Token]) {
    let generated_name = generated_name(tokens);
    let mut previous = Token::Symbol("(");
    let mut first_row_end = None;
    let mut index = 0;
    // A character has at most four bytes.
    while index < tokens.len() && shape.len() < 4 * SHAPE_CHARACTERS_MAX {
        let token = tokens[index];
        if first_row_end == Some(index) && matches!(tokens[index..], [Token::Symbol(","), Token::Symbol("("), ..]) {
            index += 1 + group_length(&tokens[index + 1..]);
            first_row_end = Some(index);
            continue;
        }
        if previous.is("VALUES") && token.is("(") && index >= 2 && !is_operator(tokens[index - 2]) {
            first_row_end = Some(index + group_length(&tokens[index..]));
        }
        if !previous.is_any(&["(", "[", ".", "::"]) && !token.is_any(&[")", "[", "]", ".", ",", "::"]) {
            shape.push(' ');
        }
        shape.push_str(match token {
            _ if generated_name == Some(index) => "?",
            Token::Value(_) => "?",
            Token::Word(text) | Token::Quoted(text) | Token::Symbol(text) => text,
        });
        if previous.is_any(&["IN", "ARRAY"]) && token.is_any(&["(", "["]) {
            let list = &tokens[index + 1..index + group_length(&tokens[index..])];
            if let [items @ .., _] = list
                && items.iter().all(|item| matches!(item, Token::Value(_) | Token::Symbol("," | "(" | ")")))
            {
                shape.push('?');
                index += items.len();
            }
        }
        previous = token;
        index += 1;
    }
}

/// Returns the index of the name of a savepoint, a cursor, a prepared statement or a channel.
pub(super) fn generated_name(tokens: &[Token]) -> Option<usize> {
    let [verb, .., last] = tokens else { return None };
    let ends_with_name =
        verb.is_any(&["SAVEPOINT", "RELEASE", "FETCH", "MOVE", "CLOSE", "DEALLOCATE", "LISTEN", "UNLISTEN"])
            || (verb.is("ROLLBACK") && tokens.iter().any(|token| token.is("TO")));
    if verb.is_any(&["DECLARE", "PREPARE", "EXECUTE", "NOTIFY"]) {
        Some(1)
    } else {
        (ends_with_name && !last.is_any(&["ALL", "*"])).then_some(tokens.len() - 1)
    }
}

/// After an operator, `VALUES` is MySQL's function and not a list of rows.
fn is_operator(token: Token) -> bool {
    token.is_any(&["=", "+", "-", "*", "/", ","])
}
