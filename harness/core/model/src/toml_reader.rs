//! Deserializes a TOML document with little generated code.
//!
//! The deserializer of `toml` offers each type every kind of value. So each struct is compiled four times: from a
//! table, an array, a date and a span. Scenarios have more than a hundred such types. This deserializer offers a struct
//! only a table, and a list only an array. It leaves all other values to `toml`, and cannot read a date.

use std::{fmt, ops::Range, vec};

use serde::{
    Deserializer,
    de::{
        self, DeserializeOwned, DeserializeSeed, Expected, IntoDeserializer, MapAccess, SeqAccess, Unexpected, Visitor,
    },
    forward_to_deserialize_any,
};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

/// Deserializes a text, without validating it against a schema.
pub(crate) fn from_text<T: DeserializeOwned>(text: &str) -> Result<T, TomlReadError> {
    from_document(DeTable::parse(text)?)
}

pub(crate) fn from_document<T: DeserializeOwned>(document: Spanned<DeTable<'_>>) -> Result<T, TomlReadError> {
    T::deserialize(TomlItem::Value(Spanned::new(document.span(), DeValue::Table(document.into_inner()))))
}

#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct TomlReadError {
    pub message: String,
    /// The position of the innermost value that could not be read.
    pub span: Option<Range<usize>>,
}

impl TomlReadError {
    fn within(mut self, span: Range<usize>) -> Self {
        self.span.get_or_insert(span);
        self
    }
}

impl de::Error for TomlReadError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { message: message.to_string(), span: None }
    }
}

impl From<toml::de::Error> for TomlReadError {
    fn from(error: toml::de::Error) -> Self {
        Self { message: error.message().to_owned(), span: error.span() }
    }
}

enum TomlItem<'de> {
    /// A value or a key of the document.
    Value(Spanned<DeValue<'de>>),
    /// The start or the end of a span, in bytes.
    Offset(usize),
}

impl<'de> TomlItem<'de> {
    fn span(&self) -> Range<usize> {
        match self {
            Self::Value(value) => value.span(),
            Self::Offset(offset) => *offset..*offset,
        }
    }

    fn into_value(self, expected: &dyn Expected) -> Result<Spanned<DeValue<'de>>, TomlReadError> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Offset(_) => Err(wrong_type("offset", expected)),
        }
    }

    fn into_elements(self, expected: &dyn Expected) -> Result<TomlItems<'de>, TomlReadError> {
        let span = self.span();
        match self.into_value(expected)?.into_inner() {
            DeValue::Array(array) => Ok(TomlItems::new(array.into_iter().map(Self::Value).collect())),
            other => Err(wrong_type(other.type_str(), expected).within(span)),
        }
    }

    fn into_entries(self, expected: &dyn Expected) -> Result<TomlItems<'de>, TomlReadError> {
        let span = self.span();
        let table = match self.into_value(expected)?.into_inner() {
            DeValue::Table(table) => table,
            other => return Err(wrong_type(other.type_str(), expected).within(span)),
        };

        let mut items = Vec::new();
        for (key, value) in table {
            items.push(Self::Value(Spanned::new(key.span(), DeValue::String(key.into_inner()))));
            items.push(Self::Value(value));
        }
        Ok(TomlItems::new(items))
    }

    /// Returns the fields of the struct `name`. [`Spanned`] asks for three: a start, an end and the value itself.
    fn into_fields(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        expected: &dyn Expected,
    ) -> Result<TomlItems<'de>, TomlReadError> {
        if !serde_spanned::de::is_spanned(name) {
            return self.into_entries(expected);
        }

        let span = self.span();
        let mut items = Vec::new();
        for (&field, value) in fields.iter().zip([Self::Offset(span.start), Self::Offset(span.end), self]) {
            items.push(Self::Value(Spanned::new(span.clone(), DeValue::String(field.into()))));
            items.push(value);
        }
        Ok(TomlItems::new(items))
    }
}

fn wrong_type(found: &str, expected: &dyn Expected) -> TomlReadError {
    de::Error::invalid_type(Unexpected::Other(found), expected)
}

impl<'de> Deserializer<'de> for TomlItem<'de> {
    type Error = TomlReadError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlReadError> {
        match self {
            Self::Value(value) => Ok(value.into_deserializer().deserialize_any(visitor)?),
            Self::Offset(offset) => visitor.visit_u64(offset as u64),
        }
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TomlReadError> {
        let fields = self.into_fields(name, fields, &visitor)?;
        visitor.visit_map(fields)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlReadError> {
        let entries = self.into_entries(&visitor)?;
        visitor.visit_map(entries)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlReadError> {
        let elements = self.into_elements(&visitor)?;
        visitor.visit_seq(elements)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlReadError> {
        match self.into_value(&visitor)?.get_ref() {
            DeValue::String(key) => visitor.visit_str(key),
            other => Err(wrong_type(other.type_str(), &visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TomlReadError> {
        // TOML has no null.
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TomlReadError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TomlReadError> {
        Ok(self.into_value(&visitor)?.into_deserializer().deserialize_enum(name, variants, visitor)?)
    }

    forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 char str string bytes byte_buf
        unit unit_struct tuple tuple_struct ignored_any
    }
}

/// The elements of an array, or the keys and values of a table in turn.
struct TomlItems<'de>(vec::IntoIter<TomlItem<'de>>);

impl<'de> TomlItems<'de> {
    fn new(items: Vec<TomlItem<'de>>) -> Self {
        Self(items.into_iter())
    }

    fn read_next<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, TomlReadError> {
        let item = self.0.next().expect("each key has a value");
        let span = item.span();
        seed.deserialize(item).map_err(|error| error.within(span))
    }
}

impl<'de> SeqAccess<'de> for TomlItems<'de> {
    type Error = TomlReadError;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, TomlReadError> {
        if self.0.as_slice().is_empty() {
            return Ok(None);
        }
        self.read_next(seed).map(Some)
    }
}

impl<'de> MapAccess<'de> for TomlItems<'de> {
    type Error = TomlReadError;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>, TomlReadError> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, TomlReadError> {
        self.read_next(seed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde::Deserialize;

    use super::*;

    #[derive(Debug, Default, Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Sample {
        count: Option<Spanned<u8>>,
        names: BTreeMap<Spanned<String>, Vec<Spanned<f64>>>,
        parts: Vec<Spanned<Sample>>,
        mode: Option<Mode>,
    }

    #[derive(Debug, Deserialize)]
    enum Mode {
        Quick,
    }

    #[test]
    fn values_and_spans_are_those_that_toml_reads() {
        let text = "count = 3\nnames.\"a\\tb\" = [1, 2.5]\n[[parts]]\nmode = 'Quick'\nparts = [{ count = 0x10 }, {}]";
        let ours: Sample = from_text(text).unwrap();
        let theirs: Sample = toml::from_str(text).unwrap();

        // `Spanned` prints its span, but does not compare it.
        assert_eq!(format!("{ours:?}"), format!("{theirs:?}"));
        assert_eq!(&text[ours.count.unwrap().span()], "3");
    }

    #[test]
    fn an_invalid_value_has_the_error_that_toml_gives() {
        for text in ["count = 300", "parts = [{ count = 'x' }]", "parts = [{ other = 1 }]", "mode = 'Slow'", "count ="]
        {
            let ours = from_text::<Sample>(text).unwrap_err();
            let theirs = toml::from_str::<Sample>(text).unwrap_err();
            assert_eq!((ours.message.as_str(), ours.span), (theirs.message(), theirs.span()), "{text}");
        }
    }

    #[test]
    fn a_value_in_place_of_a_table_or_an_array_is_located() {
        for text in ["parts = 17", "parts = [17]", "names = 17"] {
            let error = from_text::<Sample>(text).unwrap_err();
            assert_eq!(&text[error.span.unwrap()], "17");
            assert!(error.message.starts_with("invalid type: integer"), "{}", error.message);
        }
    }
}
