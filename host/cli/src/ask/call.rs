//! Encodes the call that asks, and decodes the answer. Does no I/O.

use alloy_json_abi::Function;
use eigenshift_artifact::{Schema, declaration};
use eigenshift_devkit::author::encode_words;
use eigenshift_engine::decode_state;
use eigenshift_types::Bytes;

use super::error::AskingError;

#[derive(Debug)]
pub(super) struct Call {
    /// The function with its parameters, such as `ask(uint256 number)`.
    pub function: String,
    /// The arguments, as the user wrote them.
    pub arguments: String,
    pub data: Bytes,
}

impl Call {
    /// `name` is a signature, or the name of a function that takes the request's fields.
    pub(super) fn new(name: &str, schema: Option<&Schema>, words: &[String]) -> Result<Self, AskingError> {
        let parse = |text: &str| Function::parse(text).map_err(|_| AskingError::InvalidCall);
        let parsed = if name.contains('(') {
            parse(name)?
        } else {
            let inputs = schema.ok_or(AskingError::NoTypes)?.request.components.clone();
            Function { inputs, ..parse(&format!("{name}()"))? }
        };
        let parameters: Vec<String> = parsed.inputs.iter().map(declaration).collect();
        let function = format!("{}({})", parsed.name, parameters.join(", "));
        let encoded = encode_words(&parsed.inputs, words)
            .map_err(|error| AskingError::Arguments { function: function.clone(), why: error.to_string() })?;
        let data = [parsed.selector().as_slice(), encoded.as_slice()].concat().into();
        Ok(Self { function, arguments: words.join(", "), data })
    }
}

/// Returns a response's fields as one printable line, or its bytes if their types are unknown.
pub(super) fn format_answer(schema: Option<&Schema>, response: &Bytes) -> String {
    let decoded = schema.and_then(|schema| decode_state(schema.fields().split_once(" -> ")?.1, response));
    let Some(decoded) = decoded else { return response.to_string() };
    // A text that was cut has no closing parenthesis.
    decoded.strip_prefix('(').and_then(|fields| fields.strip_suffix(')')).unwrap_or(&decoded).to_owned()
}

#[cfg(test)]
mod tests {
    use alloy_sol_types::SolValue;
    use eigenshift_types::keccak256;

    use super::*;

    fn schema() -> Schema {
        Schema::parse("(int32 offset, string city) -> (int32 tenths, string note)").unwrap()
    }

    fn call(name: &str, words: &[&str]) -> Result<Call, AskingError> {
        let words: Vec<String> = words.iter().copied().map(String::from).collect();
        Call::new(name, Some(&schema()), &words)
    }

    #[test]
    fn a_name_takes_the_requests_fields_and_a_signature_its_own() {
        let data = |signature: &str, arguments: Vec<u8>| [keccak256(signature)[..4].to_vec(), arguments].concat();
        let city = "Köln, \"Dom\" (1)";
        let expected = data("ask(int32,string)", (-5_i32, city.to_owned()).abi_encode_params());
        assert_eq!(call("ask", &["-5", city]).unwrap().data.to_vec(), expected);
        assert_eq!(call("poll(bool)", &["true"]).unwrap().data.to_vec(), data("poll(bool)", true.abi_encode()));
    }

    #[test]
    fn wrong_arguments_are_refused_with_the_expected_types() {
        for words in [&["1"][..], &["1", "a", "b"], &["one", "a"], &["4294967296", "a"], &["1.5", "a"]] {
            let said = call("ask", words).unwrap_err().to_string();
            assert!(said.starts_with("wrong arguments for ask(int32 offset, string city): "), "{said}");
        }
        assert!(call("ask(address)", &["$sender"]).unwrap_err().to_string().contains("is not of type address"));
        assert!(matches!(call("ask(", &[]), Err(AskingError::InvalidCall)));
        assert!(matches!(Call::new("ask", None, &[]), Err(AskingError::NoTypes)));
    }

    #[test]
    fn an_answer_stays_text_and_falls_back_to_its_bytes() {
        let response: Bytes = (-5_i32, "a\u{1b}\n".to_owned()).abi_encode().into();
        assert_eq!(format_answer(Some(&schema()), &response), r#"tenths -5, note "a\u{1b}\n""#);
        assert_eq!(format_answer(None, &response), response.to_string());
        assert_eq!(format_answer(Some(&schema()), &Bytes::from_static(&[1])), "0x01");
    }
}
