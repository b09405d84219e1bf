//! Deserialize fields whose type implements [`FromText`].

use serde::{Deserialize, Deserializer, de};

use crate::values::FromText;

/// Deserializes a field, for `#[serde(with = "text")]`.
pub fn deserialize<'de, T: TextField, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::deserialize_text(deserializer)
}

/// The type of a field that holds [`FromText`] values: a single one, an `Option` or a `Vec`.
pub trait TextField: Sized {
    fn deserialize_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error>;
}

impl<T: FromText> TextField for T {
    fn deserialize_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Treat an unquoted number as text too, so that the value's own parser can say what is missing.
        #[derive(Deserialize)]
        #[serde(untagged, expecting = "write text in quotes")]
        enum Scalar {
            Text(String),
            Number(i64),
        }
        let text = match Scalar::deserialize(deserializer)? {
            Scalar::Text(text) => text,
            Scalar::Number(number) => number.to_string(),
        };
        T::from_text(text.trim()).map_err(de::Error::custom)
    }
}

impl<T: TextField> TextField for Option<T> {
    fn deserialize_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize_text(deserializer).map(Some)
    }
}

impl<T: FromText> TextField for Vec<T> {
    fn deserialize_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct One<T>(T);
        impl<'de, T: FromText> Deserialize<'de> for One<T> {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                T::deserialize_text(deserializer).map(Self)
            }
        }
        Ok(Vec::<One<T>>::deserialize(deserializer)?.into_iter().map(|One(value)| value).collect())
    }
}
