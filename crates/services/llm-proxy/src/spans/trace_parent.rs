//! Parses the `traceparent` header (W3C Trace Context, 3.2).

/// The caller's span.
#[derive(Clone, Copy)]
pub(super) struct TraceParent {
    pub(super) trace_id: u128,
    pub(super) span_id: u64,
    pub(super) is_sampled: bool,
}

impl TraceParent {
    /// Returns `None` for an invalid header, in which case the standard requires a new trace.
    pub(super) fn parse(header: &str) -> Option<Self> {
        let mut fields = header.trim().split('-');
        let mut hex = |digits: usize| {
            let is_digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields.next().filter(|field| field.len() == digits && field.bytes().all(is_digit))?;
            u128::from_str_radix(field, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, u64::try_from(hex(16)?).ok()?, hex(2)?);

        // Later versions may append fields.
        let is_valid = version != 0xff && (version > 0 || fields.next().is_none()) && trace_id != 0 && span_id != 0;
        is_valid.then_some(Self { trace_id, span_id, is_sampled: flags & 1 == 1 })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_valid_headers_continue_a_trace() {
        for (header, is_sampled) in [
            ("00-T-S-03", Some(true)),
            ("00-T-S-02", Some(false)),
            ("01-T-S-01-more", Some(true)),
            ("00-T-S-01-more", None),
            ("ff-T-S-01", None),
            ("00-T-0000000000000000-01", None),
            ("00-T-S-+1", None),
            ("00-S-S-01", None),
            ("", None),
        ] {
            let header = header.replace('T', "SS").replace('S', "0123456789abcdef");
            assert_eq!(super::TraceParent::parse(&header).map(|parent| parent.is_sampled), is_sampled, "{header}");
        }
    }
}
