//! Write the few MessagePack types that stored rows need, in the shortest form, as msgspec does.

pub fn uint(out: &mut Vec<u8>, number: u64) {
    match number {
        0..0x80 => out.push(number as u8),
        0x80..0x100 => sized::<1>(out, 0xcc, number),
        0x100..0x1_0000 => sized::<2>(out, 0xcd, number),
        0x1_0000..0x1_0000_0000 => sized::<4>(out, 0xce, number),
        _ => sized::<8>(out, 0xcf, number),
    }
}

pub fn bin(out: &mut Vec<u8>, data: &[u8]) {
    with_length(out, 0xc4, data);
}

pub fn str(out: &mut Vec<u8>, text: &str) {
    if text.len() < 32 {
        out.push(0xa0 | text.len() as u8);
        out.extend_from_slice(text.as_bytes());
    } else {
        with_length(out, 0xd9, text.as_bytes());
    }
}

pub fn array_header(out: &mut Vec<u8>, count: usize) {
    header(out, 0x90, 0xdc, count);
}

pub fn map_header(out: &mut Vec<u8>, count: usize) {
    header(out, 0x80, 0xde, count);
}

/// `code` is the type's code for a length of one byte. The next two codes have lengths of two and four bytes.
fn with_length(out: &mut Vec<u8>, code: u8, data: &[u8]) {
    match data.len() as u64 {
        length @ 0..0x100 => sized::<1>(out, code, length),
        length @ 0x100..0x1_0000 => sized::<2>(out, code + 1, length),
        length => sized::<4>(out, code + 2, length),
    }
    out.extend_from_slice(data);
}

fn header(out: &mut Vec<u8>, short_code: u8, code: u8, count: usize) {
    match count as u64 {
        count @ 0..16 => out.push(short_code | count as u8),
        count @ 16..0x1_0000 => sized::<2>(out, code, count),
        count => sized::<4>(out, code + 1, count),
    }
}

fn sized<const BYTES: usize>(out: &mut Vec<u8>, code: u8, number: u64) {
    out.push(code);
    out.extend_from_slice(&number.to_be_bytes()[8 - BYTES..]);
}
