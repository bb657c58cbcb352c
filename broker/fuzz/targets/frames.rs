//! Fuzzes the decoders of AMQP frames, methods and field tables.
//!
//! Decoded methods and properties must survive an encode/decode round trip unchanged.
#![no_main]

use bytes::BytesMut;
use libfuzzer_sys::fuzz_target;
use warren::amqp::codec::{
    Frame, PROTOCOL_HEADER, decode, decode_method, decode_properties, encode_properties, put_content, put_method,
};

/// Decodes `bytes`, which must contain exactly one frame.
fn decode_single_frame(bytes: &[u8]) -> Frame {
    let mut buffer = BytesMut::from(bytes);
    let frame = decode(&mut buffer, 0).expect("an encoded frame decodes").expect("the frame is complete");
    assert!(buffer.is_empty());
    frame
}

fn check_method_round_trip(payload: &[u8]) {
    let Ok(method) = decode_method(payload) else { return };
    let mut once = Vec::new();
    let mut twice = Vec::new();
    put_method(&mut once, 1, &method);
    let Frame::Method(1, again) = decode_single_frame(&once) else { panic!("a method became something else") };
    put_method(&mut twice, 1, &again);
    // Compare the encodings, because a field table may contain NaN, which is not equal to itself.
    assert_eq!(once, twice);
}

fn check_properties_round_trip(bytes: &[u8]) {
    let Ok(properties) = decode_properties(bytes) else { return };
    let once = encode_properties(&properties);
    let again = decode_properties(&once).expect("encoded properties decode");
    assert_eq!(once, encode_properties(&again));
    let mut content = Vec::new();
    put_content(&mut content, 1, &once, b"", 0);
    assert!(matches!(decode_single_frame(&content), Frame::Header(1, header) if header.properties == once));
}

fuzz_target!(|bytes: &[u8]| {
    let Some((&what, rest)) = bytes.split_first() else { return };
    match what % 3 {
        0 => check_method_round_trip(rest),
        1 => check_properties_round_trip(rest),
        _ => {
            let mut buffer = BytesMut::from(rest.strip_prefix(&PROTOCOL_HEADER).unwrap_or(rest));
            while let Ok(Some(_)) = decode(&mut buffer, 4096) {}
        }
    }
});
