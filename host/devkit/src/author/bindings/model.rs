//! A contract's types, with the identifiers of one language.
//!
//! The limits are those of the strictest SDK, so that a contract works in every language or in none.

use std::sync::Arc;

use alloy_dyn_abi::DynSolType;
use alloy_json_abi::{Event, InternalType, Param};
use alloy_primitives::B256;
use eigenshift_artifact::to_param;
use eigenshift_env::files::file_error;
use eigenshift_plugin::base::{HASH_SEPARATOR, QUESTION_FIELDS};

use super::names::{Naming, Scope};
use super::{Artifact, BindingsError};

/// alloy encodes no longer tuples. All languages have this limit, so that a team can change its language.
pub(super) const MAX_FIELDS: usize = 24;
/// Nested structs and arrays. alloy follows 16 offsets: two for each array, and one each for the question, a struct
/// and a string.
const MAX_DEPTH: usize = 7;
/// In one file, and in one struct with its repetitions. alloy's `sol!` resolves fewer than 128 in a struct.
const MAX_STRUCTS: usize = 127;
/// The values in one struct. A fixed-size array counts with its length, because it lives on the plugin's stack.
const MAX_VALUES: usize = 1024;

#[derive(Debug, thiserror::Error)]
enum TypeError {
    #[error("the field `{field}` of `{owner}` has the unsupported type `{ty}`: use another type, such as `bytes`")]
    Field { owner: String, field: String, ty: String },
    #[error("the struct `{0}` has more than {MAX_FIELDS} fields: group some of them in another struct")]
    Fields(String),
    #[error("the struct `{0}` has more than {MAX_DEPTH} levels of structs and arrays: flatten it")]
    Depth(String),
    #[error("the struct `{0}` holds more than {MAX_VALUES} values or {MAX_STRUCTS} structs: use dynamic arrays")]
    Size(String),
    #[error("there are more than {MAX_STRUCTS} structs: remove some from the ABI")]
    Structs,
}

/// All that an emitter knows about a contract.
#[derive(Clone, Debug)]
pub struct Model {
    /// Each struct follows those that it contains. With the base, only request and response and their parts.
    pub structs: Vec<Arc<Struct>>,
    /// `None` for a contract without the base.
    pub avs: Option<Avs>,
    /// Without the base: the signatures of all events.
    pub events: Vec<String>,
    /// Without the base: the signatures of the functions that need a transaction.
    pub functions: Vec<String>,
}

/// The parameters of the event `Schema`. Both may be the same struct.
#[derive(Clone, Debug)]
pub struct Avs {
    pub request: Arc<Struct>,
    pub response: Arc<Struct>,
    /// The contract's `avsSchemaHash`, if it states one.
    pub hash: Option<B256>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Struct {
    pub name: String,
    /// Never empty.
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    pub name: String,
    pub solidity_name: String,
    pub ty: Type,
}

/// An ABI type. The ABI has only the underlying type of an enum, a contract or a user-defined value type.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Bool,
    Address,
    /// With its width in bits.
    Uint(usize),
    Int(usize),
    /// With its length in bytes.
    FixedBytes(usize),
    Bytes,
    String,
    Array(Box<Type>),
    FixedArray(Box<Type>, usize),
    Struct(Arc<Struct>),
}

impl Model {
    pub fn new(artifact: &Artifact, naming: &Naming) -> Result<Self, BindingsError> {
        let abi = &artifact.abi;
        let mut builder = Builder { naming, names: naming.type_scope(), structs: Vec::new() };
        let mut add = |param: &Param| {
            builder.add(param).map_err(|error| BindingsError::Unsupported(file_error(&artifact.path, error)))
        };
        let mut model = Self { structs: Vec::new(), avs: None, events: Vec::new(), functions: Vec::new() };
        if artifact.has_base() {
            let schema = artifact.schema().ok_or_else(|| BindingsError::Schema(artifact.path.clone()))?;
            model.avs = Some(Avs {
                request: add(&schema.request)?,
                response: add(&schema.response)?,
                hash: artifact.schema_hash(),
            });
        } else {
            let of_events = abi.events().flat_map(|event| &event.inputs).map(to_param);
            let of_functions = abi.functions().flat_map(|function| function.inputs.iter().chain(&function.outputs));
            for param in of_events.chain(of_functions.cloned()).filter(|param| !param.components.is_empty()) {
                add(&param)?;
            }
            model.events = abi.events().map(Event::signature).collect();
            model.functions = artifact.mutating_functions();
        }
        model.structs = builder.structs.into_iter().map(|(_, item)| item).collect();
        Ok(model)
    }
}

impl Avs {
    /// Returns the plugin's schema, which is the same in every language.
    pub fn schema(&self) -> String {
        let declare = |field: &Field| format!("{} {}", field.ty.canonical(), field.solidity_name);
        let response: Vec<String> = self.response.fields.iter().map(declare).collect();
        let hash = self.hash.map(|hash| format!("{HASH_SEPARATOR}{hash}")).unwrap_or_default();
        format!("({QUESTION_FIELDS}, {} request) -> ({}){hash}", self.request.canonical(), response.join(", "))
    }
}

impl Struct {
    /// Returns the type as in a signature, such as `(string,uint64)`.
    pub fn canonical(&self) -> String {
        let types: Vec<String> = self.fields.iter().map(|field| field.ty.canonical()).collect();
        format!("({})", types.join(","))
    }

    fn size(&self) -> Size {
        let empty = Size { depth: 1, structs: 1, values: 0 };
        self.fields.iter().map(|field| field.ty.size()).fold(empty, |total, field| Size {
            depth: total.depth.max(field.depth + 1),
            structs: total.structs + field.structs,
            values: total.values.saturating_add(field.values),
        })
    }
}

#[derive(Clone, Copy)]
struct Size {
    depth: usize,
    structs: usize,
    values: usize,
}

impl Size {
    const fn repeat(self, length: usize) -> Self {
        Self { depth: self.depth + 1, structs: self.structs, values: self.values.saturating_mul(length) }
    }
}

impl Type {
    /// Returns the type as in a signature, such as `(string,uint64)[]`.
    pub fn canonical(&self) -> String {
        match self {
            Self::Bool => "bool".to_owned(),
            Self::Address => "address".to_owned(),
            Self::Uint(bits) => format!("uint{bits}"),
            Self::Int(bits) => format!("int{bits}"),
            Self::FixedBytes(length) => format!("bytes{length}"),
            Self::Bytes => "bytes".to_owned(),
            Self::String => "string".to_owned(),
            Self::Array(element) => format!("{}[]", element.canonical()),
            Self::FixedArray(element, length) => format!("{}[{length}]", element.canonical()),
            Self::Struct(item) => item.canonical(),
        }
    }

    fn size(&self) -> Size {
        match self {
            Self::Array(element) => element.size().repeat(1),
            Self::FixedArray(element, length) => element.size().repeat(*length),
            Self::Struct(item) => item.size(),
            _ => Size { depth: 0, structs: 0, values: 1 },
        }
    }

    /// Parses the `type` of a parameter, in which `tuple` stands for the given struct.
    fn parse(text: &str, tuple: Option<Arc<Struct>>) -> Option<Self> {
        if let Some((element, length)) = text.strip_suffix(']').and_then(|rest| rest.rsplit_once('[')) {
            let element = Box::new(Self::parse(element, tuple)?);
            if length.is_empty() {
                return Some(Self::Array(element));
            }
            return Some(Self::FixedArray(element, length.parse::<usize>().ok().filter(|length| *length > 0)?));
        }
        if text == "tuple" {
            return tuple.map(Self::Struct);
        }
        match DynSolType::parse(text).ok()? {
            DynSolType::Bool => Some(Self::Bool),
            DynSolType::Address => Some(Self::Address),
            DynSolType::Uint(bits) => Some(Self::Uint(bits)),
            DynSolType::Int(bits) => Some(Self::Int(bits)),
            DynSolType::FixedBytes(length) => Some(Self::FixedBytes(length)),
            DynSolType::Bytes => Some(Self::Bytes),
            DynSolType::String => Some(Self::String),
            _ => None,
        }
    }
}

/// Identifies a struct. Its name is not enough, because two files may each declare a struct of that name.
#[derive(PartialEq)]
struct Declaration {
    qualified_name: String,
    components: Vec<Param>,
}

struct Builder<'a> {
    naming: &'a Naming,
    names: Scope,
    structs: Vec<(Declaration, Arc<Struct>)>,
}

impl Builder<'_> {
    /// Adds the struct of a parameter that has components, unless it is known.
    fn add(&mut self, param: &Param) -> Result<Arc<Struct>, TypeError> {
        // Vyper and old versions of solc write no `internalType`.
        let internal = param.internal_type.as_ref().and_then(InternalType::as_struct);
        let (contract, name) = internal.unwrap_or((None, param.name.as_str()));
        let name = name.split_once('[').map_or(name, |(element, _)| element);
        let qualified_name = format!("{}.{name}", contract.unwrap_or_default());
        let declaration = Declaration { qualified_name, components: param.components.clone() };
        if let Some((_, item)) = self.structs.iter().find(|(known, _)| *known == declaration) {
            return Ok(Arc::clone(item));
        }
        let name = self.names.try_claim(name).unwrap_or_else(|| self.names.claim(&declaration.qualified_name));
        let item = Struct { fields: self.fields(&name, &param.components)?, name };
        let size = item.size();
        if size.depth > MAX_DEPTH {
            return Err(TypeError::Depth(item.name));
        }
        if size.values > MAX_VALUES || size.structs > MAX_STRUCTS {
            return Err(TypeError::Size(item.name));
        }
        if self.structs.len() >= MAX_STRUCTS {
            return Err(TypeError::Structs);
        }
        let item = Arc::new(item);
        self.structs.push((declaration, Arc::clone(&item)));
        Ok(item)
    }

    fn fields(&mut self, owner: &str, components: &[Param]) -> Result<Vec<Field>, TypeError> {
        if components.len() > MAX_FIELDS {
            return Err(TypeError::Fields(owner.to_owned()));
        }
        let names: Vec<&str> = components.iter().map(|param| param.name.as_str()).collect();
        let mut fields = Vec::new();
        for (param, name) in components.iter().zip(self.naming.field_names(&names)) {
            let tuple = if param.components.is_empty() { None } else { Some(self.add(param)?) };
            let ty = Type::parse(&param.ty, tuple).ok_or_else(|| TypeError::Field {
                owner: owner.to_owned(),
                field: param.name.clone(),
                ty: param.ty.clone(),
            })?;
            fields.push(Field { name, solidity_name: param.name.clone(), ty });
        }
        Ok(fields)
    }
}
