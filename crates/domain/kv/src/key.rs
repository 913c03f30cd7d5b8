//! Order-preserving key encoding.

/// A key or key component. Encoded keys sort like their values, and no encoded string is a prefix of another.
pub trait Key: Sized {
    /// Appends the encoded key.
    fn encode(&self, bytes: &mut Vec<u8>);

    /// Decodes a key from the front of `bytes` and advances past it. Returns `None` if the encoding is invalid.
    fn decode(bytes: &mut &[u8]) -> Option<Self>;
}

macro_rules! number_keys {
    ($($number:ty),*) => {$(
        impl Key for $number {
            fn encode(&self, bytes: &mut Vec<u8>) {
                bytes.extend(self.to_be_bytes());
            }

            fn decode(bytes: &mut &[u8]) -> Option<Self> {
                let (number, rest) = bytes.split_first_chunk()?;
                *bytes = rest;
                Some(Self::from_be_bytes(*number))
            }
        }
    )*};
}

number_keys!(u8, u32, u64, u128);

/// The sign is flipped, so that negative numbers come first.
impl Key for i64 {
    fn encode(&self, bytes: &mut Vec<u8>) {
        (self.cast_unsigned() ^ (1 << 63)).encode(bytes);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        Some((u64::decode(bytes)? ^ (1 << 63)).cast_signed())
    }
}

/// String terminator. A zero byte within a string is followed by [`ESCAPED`], so it sorts after the terminator.
const END: [u8; 2] = [0, 1];
const ESCAPED: u8 = 0xff;

impl Key for String {
    fn encode(&self, bytes: &mut Vec<u8>) {
        for byte in self.bytes() {
            bytes.push(byte);
            if byte == 0 {
                bytes.push(ESCAPED);
            }
        }
        bytes.extend(END);
    }

    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let mut text = Vec::new();
        loop {
            let (first, rest) = bytes.split_first()?;
            *bytes = rest;
            if *first != 0 {
                text.push(*first);
                continue;
            }
            let (second, rest) = bytes.split_first()?;
            *bytes = rest;
            match *second {
                ESCAPED => text.push(0),
                _ => return Self::from_utf8(text).ok(),
            }
        }
    }
}

macro_rules! tuple_keys {
    ($(($($part:ident),*)),*) => {$(
        impl<$($part: Key),*> Key for ($($part,)*) {
            fn encode(&self, bytes: &mut Vec<u8>) {
                #[allow(non_snake_case, reason = "a part is named as its type")]
                let ($($part,)*) = self;
                $($part.encode(bytes);)*
            }

            fn decode(bytes: &mut &[u8]) -> Option<Self> {
                Some(($($part::decode(bytes)?,)*))
            }
        }
    )*};
}

tuple_keys!((A, B), (A, B, C), (A, B, C, D));

/// The empty prefix, which matches all keys.
impl Key for () {
    fn encode(&self, _bytes: &mut Vec<u8>) {}

    fn decode(_bytes: &mut &[u8]) -> Option<Self> {
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(key: &impl Key) -> Vec<u8> {
        let mut bytes = Vec::new();
        key.encode(&mut bytes);
        bytes
    }

    #[test]
    fn keys_sort_as_their_values_and_decode_to_them() {
        let texts = ["", "\0", "\0\u{1}", "\0a", "a", "a\0", "a\0b", "a\u{1}", "ab", "b", "é"];
        let numbers = [i64::MIN, -1, 0, 1, 256, i64::MAX];
        let keys: Vec<_> = texts.iter().flat_map(|text| numbers.map(|number| ((*text).to_owned(), number))).collect();
        assert!(keys.is_sorted(), "the cases are in order");
        for (before, key) in keys.iter().zip(&keys[1..]) {
            assert!(encoded(before) < encoded(key), "{before:?} comes before {key:?}");
        }
        for key in keys {
            let bytes = encoded(&key);
            let mut rest = &bytes[..];
            assert_eq!(<(String, i64)>::decode(&mut rest), Some(key));
            assert!(rest.is_empty());
        }
    }

    #[test]
    fn bytes_that_are_no_key_are_not_decoded() {
        for bytes in [&b""[..], b"a", b"a\0", b"\xff\0\x01", b"a\0\x01\0\0"] {
            assert_eq!(<(String, u32)>::decode(&mut { bytes }), None, "{bytes:?}");
        }
    }
}
