//! Joins the data segments of a module.
//!
//! Go's linker splits data at every run of zeros, into as many as 100,000 segments. Nodes refuse more than 50,000.

use wasm_encoder::{ConstExpr, DataSection, Module, RawSection};
use wasmparser::{BinaryReaderError, DataKind, DataSectionReader, Operator, Parser, Payload};

/// Segments with a shorter gap are joined. Memory starts as zeros, so zeros in the gap change nothing.
const MAX_GAP_BYTES: usize = 4096;

struct Segment {
    address: u32,
    bytes: Vec<u8>,
}

/// Returns the module with joined data segments. Other sections stay: nodes recognise Go by the section `producers`.
pub(super) fn join(module: &[u8]) -> Result<Vec<u8>, BinaryReaderError> {
    let mut joined = Module::new();
    // A module with this section may refer to segments by index. Go's modules have none.
    let mut has_data_count = false;
    for payload in Parser::new(0).parse_all(module) {
        let payload = payload?;
        match &payload {
            Payload::DataCountSection { .. } => has_data_count = true,
            Payload::DataSection(section) if !has_data_count => {
                if let Some(section) = join_section(section.clone())? {
                    joined.section(&section);
                    continue;
                }
            }
            _ => {}
        }
        if let Some((id, range)) = payload.as_section() {
            joined.section(&RawSection { id, data: module.get(range).unwrap_or_default() });
        }
    }
    Ok(joined.finish())
}

/// Returns `None` unless the segments have constant addresses in the first memory, and do not overlap.
fn join_section(section: DataSectionReader<'_>) -> Result<Option<DataSection>, BinaryReaderError> {
    let mut pieces = Vec::new();
    for segment in section {
        let segment = segment?;
        let DataKind::Active { memory_index: 0, offset_expr } = segment.kind else { return Ok(None) };
        let mut offset = offset_expr.get_operators_reader();
        let (Operator::I32Const { value }, Operator::End) = (offset.read()?, offset.read()?) else { return Ok(None) };
        pieces.push((value.cast_unsigned(), segment.data));
    }
    // Go 1.26 does not write its sections in the order of their addresses.
    pieces.sort_by_key(|(address, _)| *address);
    let mut segments: Vec<Segment> = Vec::new();
    for (address, data) in pieces {
        if let Some(last) = segments.last_mut() {
            let end = last.address as usize + last.bytes.len();
            let Some(gap) = (address as usize).checked_sub(end) else { return Ok(None) };
            if gap < MAX_GAP_BYTES {
                last.bytes.resize(last.bytes.len() + gap, 0);
                last.bytes.extend(data);
                continue;
            }
        }
        segments.push(Segment { address, bytes: data.to_vec() });
    }
    let mut joined = DataSection::new();
    for Segment { address, bytes } in segments {
        joined.active(0, &ConstExpr::i32_const(address.cast_signed()), bytes);
    }
    Ok(Some(joined))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn module(segments: &[(u32, &str)]) -> Vec<u8> {
        let data = segments.iter().map(|(address, text)| format!("(data (i32.const {address}) \"{text}\")"));
        wat::parse_str(format!("(module (memory 1) (func) {})", data.collect::<String>())).unwrap()
    }

    #[test]
    fn close_segments_are_joined_with_zeros_and_distant_ones_are_not() {
        let split = module(&[(8, "a"), (9, "b"), (12, "c"), (13 + 4096, "d")]);
        assert_eq!(join(&split).unwrap(), module(&[(8, r"ab\00\00c"), (13 + 4096, "d")]));
    }

    #[test]
    fn segments_that_overlap_stay_as_they_are() {
        let overlapping = module(&[(8, "abc"), (9, "d")]);
        assert_eq!(join(&overlapping).unwrap(), overlapping);
    }

    #[test]
    fn segments_are_joined_in_any_order() {
        assert_eq!(join(&module(&[(9, "b"), (8, "a")])).unwrap(), module(&[(8, "ab")]));
    }
}
