//! Random struct types and values, and their Solidity source.

use alloy_primitives::{Address, I256, U256};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::author::bindings::model::{MAX_FIELDS, Type};

const RANDOM_TYPES: usize = 16;
/// Allows three structs in each random type, which keeps all types together within the generator's limits.
const MAX_WEIGHT: usize = 32;
const STRUCT_WEIGHT: usize = 8;

/// Valid in Solidity, but keywords, built-in or generated names elsewhere, or equal after case conversion.
const FIELD_NAMES: &str = "value _value value_ Value value2 fooBar foo_bar FooBar $ $$ __ _1 a$b __proto__ __init__ \
    type_ _memory Storage calldata_ _payable self Self _super _this crate fn gen impl async await move ref loop dyn \
    class def lambda from pass None True not _in _is del global with yield list str _int _bool _bytes tuple abi \
    dataclass func chan range map nil _string encode decode toString _constructor prototype length then _default";
const STRUCT_NAMES: &str = "$ _1 leg Leg Self String Vec Option Result Box Clone Debug Sized Error Object Array \
    Uint8Array BigInt Promise Record Symbol None True List Annotated Exception Address Bytes Hex U256 Uint8 Int256 \
    Bytes32 Plugin Contract Context Logic Observer Schema Codec Register Request Response Question Task T A_B_I \
    S_C_H_E_M_A UnderlyingSolTuple";
const TEXTS: [&str; 6] =
    ["", "LH400", "Zürich → 東京 🛫", "\u{feff}mark", "\"\\\n\0", "exactly thirty-two bytes of text"];

#[derive(Clone, Debug)]
pub enum Value {
    Bool(bool),
    /// In decimal.
    Integer(String),
    /// Also an address.
    Bytes(Vec<u8>),
    Text(&'static str),
    /// The elements of an array, or the fields of a struct.
    List(Vec<Value>),
}

/// A type as Solidity declares it.
enum Shape {
    Elementary(Type),
    Enum,
    ValueType,
    Contract,
    Array(Box<Shape>, Option<usize>),
    Struct(String, Vec<(String, Shape)>),
}

impl Shape {
    fn name(&self) -> String {
        match self {
            Self::Elementary(ty) => ty.canonical(),
            Self::Enum => "Level".to_owned(),
            Self::ValueType => "Price".to_owned(),
            Self::Contract => "IToken".to_owned(),
            Self::Array(element, None) => format!("{}[]", element.name()),
            Self::Array(element, Some(length)) => format!("{}[{length}]", element.name()),
            Self::Struct(name, _) => name.clone(),
        }
    }

    fn weight(&self) -> usize {
        match self {
            Self::Array(element, length) => element.weight() * length.unwrap_or(1),
            Self::Struct(_, fields) => STRUCT_WEIGHT + fields.iter().map(|(_, field)| field.weight()).sum::<usize>(),
            _ => 1,
        }
    }
}

struct Generator {
    rng: StdRng,
    /// One library for each struct, so that names can repeat.
    libraries: Vec<String>,
}

impl Generator {
    fn declare(&mut self, name: &str, fields: Vec<(String, Shape)>) -> Shape {
        let library = format!("L{}", self.libraries.len());
        let members: Vec<String> = fields.iter().map(|(field, shape)| format!("{} {field};", shape.name())).collect();
        self.libraries.push(format!("library {library} {{ struct {name} {{ {} }} }}\n", members.join(" ")));
        Shape::Struct(format!("{library}.{name}"), fields)
    }

    /// Shapes beyond the limit of fields go into a nested struct.
    fn group(&mut self, name: &str, shapes: impl IntoIterator<Item = Shape>) -> Shape {
        let mut shapes: Vec<Shape> = shapes.into_iter().collect();
        if shapes.len() > MAX_FIELDS {
            let rest = shapes.split_off(MAX_FIELDS - 1);
            shapes.push(self.group(name, rest));
        }
        self.declare(name, shapes.into_iter().enumerate().map(|(at, shape)| (format!("f{at}"), shape)).collect())
    }

    /// Returns the types that every seed covers: all widths, all names, and the deepest nesting.
    fn fixed_types(&mut self) -> Vec<Shape> {
        let deep = (0..5).fold(Shape::Elementary(Type::String), |element, _| Shape::Array(Box::new(element), None));
        let levels = Shape::Array(Box::new(Shape::Enum), None);
        let named: Vec<Shape> = STRUCT_NAMES.split(' ').map(|name| self.group(name, [Shape::Enum])).collect();
        let mut types = vec![
            self.group("Unsigned", (1..=32).map(|bytes| Shape::Elementary(Type::Uint(8 * bytes)))),
            self.group("Signed", (1..=32).map(|bytes| Shape::Elementary(Type::Int(8 * bytes)))),
            self.group("Words", (1..=32).map(|bytes| Shape::Elementary(Type::FixedBytes(bytes)))),
            self.group("Special", [deep, levels, Shape::ValueType, Shape::Contract]),
            self.group("Named", named),
        ];
        let names: Vec<&str> = FIELD_NAMES.split(' ').collect();
        for chunk in names.chunks(MAX_FIELDS) {
            let fields = chunk.iter().map(|name| ((*name).to_owned(), self.random_shape(0))).collect();
            types.push(self.declare("Fields", fields));
        }
        types
    }

    fn random_struct(&mut self, depth: usize) -> Shape {
        let name = self.choose(STRUCT_NAMES, 1)[0];
        let count = self.rng.random_range(1..=5);
        let names = self.choose(FIELD_NAMES, count);
        let fields = names.into_iter().map(|field| (field.to_owned(), self.random_shape(depth - 1))).collect();
        self.declare(name, fields)
    }

    fn choose(&mut self, words: &'static str, count: usize) -> Vec<&'static str> {
        let words: Vec<&'static str> = words.split(' ').collect();
        words.choose_multiple(&mut self.rng, count).copied().collect()
    }

    fn random_shape(&mut self, depth: usize) -> Shape {
        let bytes: usize = self.rng.random_range(1..=32);
        let kinds: u32 = if depth == 0 { 12 } else { 24 };
        match self.rng.random_range(0..kinds) {
            0 => Shape::Elementary(Type::Bool),
            1 => Shape::Elementary(Type::Address),
            2 => Shape::Elementary(Type::Uint(8 * bytes)),
            3 => Shape::Elementary(Type::Int(8 * bytes)),
            4 => Shape::Elementary(Type::FixedBytes(bytes)),
            5 => Shape::Elementary(Type::Bytes),
            6..=8 => Shape::Elementary(Type::String),
            9 => Shape::Enum,
            10 => Shape::ValueType,
            11 => Shape::Contract,
            12..=15 => Shape::Array(Box::new(self.random_shape(depth - 1)), None),
            16..=19 => Shape::Array(Box::new(self.random_shape(depth - 1)), Some(self.rng.random_range(1..=3))),
            _ => self.random_struct(depth),
        }
    }

    /// Returns a random value, and appends the statements that assign it to the Solidity expression `target`.
    fn assign(&mut self, shape: &Shape, target: &str, code: &mut String) -> Value {
        let (conversion, (value, literal)) = match shape {
            Shape::Elementary(ty) => ("", self.elementary(ty)),
            Shape::Enum => ("Level", self.elementary(&Type::Uint(2))),
            Shape::ValueType => ("Price.wrap", self.elementary(&Type::Int(72))),
            Shape::Contract => ("IToken", self.elementary(&Type::Address)),
            Shape::Array(element, fixed) => {
                let length = fixed.unwrap_or_else(|| *[0, 1, 1, 2, 2, 3].choose(&mut self.rng).unwrap());
                if fixed.is_none() {
                    *code += &format!("{target} = new {}({length});\n", shape.name());
                }
                let elements = (0..length).map(|at| self.assign(element, &format!("{target}[{at}]"), code));
                return Value::List(elements.collect());
            }
            Shape::Struct(_, fields) => {
                let fields = fields.iter().map(|(name, field)| self.assign(field, &format!("{target}.{name}"), code));
                return Value::List(fields.collect());
            }
        };
        *code += &format!("{target} = {conversion}({literal});\n");
        value
    }

    /// Returns a random value, and its Solidity literal.
    fn elementary(&mut self, ty: &Type) -> (Value, String) {
        let noise: [u8; 96] = self.rng.random();
        let random = U256::from_be_slice(&noise[..32]);
        // Shifted to a type's width, these are its boundaries.
        let words = [U256::ZERO, U256::MAX, I256::MIN.into_raw(), I256::MAX.into_raw(), random, !random];
        let word = *words.choose(&mut self.rng).unwrap();
        let integer = |decimal: String| (Value::Integer(decimal.clone()), decimal);
        let bytes = |bytes: &[u8]| (Value::Bytes(bytes.to_vec()), format!("hex\"{}\"", hex::encode(bytes)));
        match ty {
            Type::Bool => (Value::Bool(random.bit(0)), random.bit(0).to_string()),
            Type::Address => (Value::Bytes(noise[..20].to_vec()), Address::from_slice(&noise[..20]).to_string()),
            Type::Uint(bits) => integer(word.wrapping_shr(256 - bits).to_string()),
            Type::Int(bits) => integer(I256::from_raw(word).asr(256 - bits).to_string()),
            Type::FixedBytes(length) => bytes(&noise[..*length]),
            Type::Bytes => bytes(&noise[..*[0_usize, 1, 31, 32, 33, 96].choose(&mut self.rng).unwrap()]),
            Type::String => {
                let text = *TEXTS.choose(&mut self.rng).unwrap();
                (Value::Text(text), format!("hex\"{}\"", hex::encode(text)))
            }
            other => panic!("{other:?} is not elementary"),
        }
    }
}

/// Returns a Solidity file, and one value for each field of the request of its contract `Types`. Each field is a
/// struct. The contract `Encoder` returns the `abi.encode` of each value.
pub fn generate(seed: u64) -> (String, Vec<Value>) {
    let mut generator = Generator { rng: StdRng::seed_from_u64(seed), libraries: Vec::new() };
    let mut types = generator.fixed_types();
    let random = std::iter::repeat_with(|| generator.random_struct(5));
    types.extend(random.filter(|shape| shape.weight() <= MAX_WEIGHT).take(RANDOM_TYPES));
    let mut code = format!("bytes[] memory encoded = new bytes[]({});\n", types.len());
    let mut values = Vec::new();
    for (at, shape) in types.iter().enumerate() {
        code += &format!("{{\n{} memory v;\n", shape.name());
        values.push(generator.assign(shape, "v", &mut code));
        code += &format!("encoded[{at}] = abi.encode(v);\n}}\n");
    }
    let response = types.last().unwrap().name();
    let request = generator.group("Cases", types).name();
    let libraries = generator.libraries.concat();
    let source = format!(
        r#"import {{AvsBase}} from "avs/AvsBase.sol";
enum Level {{ A, B, C, D }}
type Price is int72;
interface IToken {{}}
{libraries}
abstract contract Types is AvsBase {{ event Schema({request} request, {response} response); }}
contract Encoder {{
fallback(bytes calldata) external returns (bytes memory) {{
{code}return abi.encode(encoded);
}}
}}
"#
    );
    (source, values)
}
