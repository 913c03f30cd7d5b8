//! A zero-copy parser that reads, validates and binds common acquire requests in one pass.
//!
//! Unusual or invalid bodies return `None` and fall back to the full parser. This module is only an optimization: the
//! full parser gives the same result for every body that it accepts.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use smallvec::SmallVec;
use tollgate_api::{
    DEFAULT_PREFIX, MAX_LABELS, MAX_REQUESTS, MAX_WAIT_MS, UnitCosts, validate_endpoint, validate_labels,
    validate_prefix,
};
use tollgate_api_service::Permissions;
use tollgate_limiter::{Costs, Unit, UnitCost};
use tollgate_node::{InlineLimit, Label, Request};

use crate::limits::frame_reader::FrameReader;
use crate::limits::scanner::Scanner;

/// Approximate minimum size of a request with one label, used for preallocation.
const REQUEST_BYTES: usize = 32;

/// The requests of a body.
pub(super) struct PlainRequests<'a> {
    permissions: &'a Permissions,
    items: SmallVec<Item<'a>, 1>,
    /// The labels of all requests.
    labels: SmallVec<Label<'a>, 6>,
    /// Costs in units other than requests.
    costs: SmallVec<UnitCost<'a>, 2>,
    /// The JSON of inline limits, without consecutive duplicates, and the converted limits.
    inline_texts: SmallVec<&'a str, 1>,
    inline: SmallVec<Arc<[InlineLimit]>, 1>,
}

struct Item<'a> {
    prefix: &'a str,
    endpoint: &'a str,
    labels: Range<usize>,
    cost: u64,
    costs: Range<usize>,
    wait_ms: u64,
    inline: Option<usize>,
}

impl<'a> PlainRequests<'a> {
    pub(super) fn new(permissions: &'a Permissions) -> Self {
        Self {
            permissions,
            items: SmallVec::new(),
            labels: SmallVec::new(),
            costs: SmallVec::new(),
            inline_texts: SmallVec::new(),
            inline: SmallVec::new(),
        }
    }

    /// Reads a body of `POST /v1/acquire`.
    pub(super) fn read_one(&mut self, body: &'a [u8]) -> Option<()> {
        Scanner::read(body, |scanner| self.read_object(scanner))
    }

    /// Reads a body of `POST /v1/acquire_many`.
    pub(super) fn read_list(&mut self, body: &'a [u8]) -> Option<()> {
        self.reserve(body);
        let mut lists = 0;
        Scanner::read(body, |scanner| {
            scanner.object(|scanner, name| {
                lists += 1;
                (name == "requests").then(|| scanner.sequence(*b"[]", |scanner| self.read_object(scanner)))?
            })
        })?;
        (lists == 1).then_some(())
    }

    /// Reads a frame whose requests all have the compact form: see [`tollgate_api::frames`].
    pub(super) fn read_frame(&mut self, body: &'a [u8]) -> Option<()> {
        self.reserve(body);
        let mut reader = FrameReader::new(body)?;
        while !reader.is_empty() {
            self.read_compact(&mut reader)?;
        }
        Some(())
    }

    /// Returns the parsed requests, using `convert` to build inline limits from their JSON.
    pub(super) fn requests(
        &mut self,
        convert: impl Fn(&str) -> Option<Arc<[InlineLimit]>>,
    ) -> Option<SmallVec<Request<'_>, 1>> {
        for text in &self.inline_texts {
            self.inline.push(convert(text)?);
        }
        let tenant = self.permissions.tenant();
        let requests = self.items.iter().map(|item| Request {
            prefix: item.prefix,
            endpoint: item.endpoint,
            labels: &self.labels[item.labels.clone()],
            costs: Costs::new(Some(item.cost), &self.costs[item.costs.clone()]),
            inline: item.inline.map_or(&[], |place| &self.inline[place]),
            keyed: &[],
            alias: None,
            tenant,
            max_wait: Duration::from_millis(item.wait_ms),
            reserve: None,
        });
        Some(requests.collect())
    }

    fn reserve(&mut self, body: &[u8]) {
        let requests = MAX_REQUESTS.min(body.len() / REQUEST_BYTES);
        self.items.reserve_exact(requests);
        self.labels.reserve_exact(requests);
    }

    fn read_compact(&mut self, reader: &mut FrameReader<'a>) -> Option<()> {
        reader.byte().filter(|form| *form == 0)?;
        let (prefix, endpoint, cost) = (reader.text()?, reader.text()?, reader.number()?);
        let first = self.labels.len();
        for _ in 0..reader.byte()? {
            self.labels.push((reader.text()?.into(), reader.text()?.into()));
        }
        is_ascending(&self.labels[first..]).then_some(())?;
        self.push(Item { prefix, endpoint, labels: first..first, cost, costs: 0..0, wait_ms: 0, inline: None })
    }

    fn read_object(&mut self, scanner: &mut Scanner<'a>) -> Option<()> {
        let first = self.labels.len();
        let (mut prefix, mut endpoint, mut labels, mut cost, mut costs, mut wait_ms, mut inline) =
            (None, None, None, None, None, None, None);
        scanner.object(|scanner, name| match name {
            "prefix" => set_once(&mut prefix, scanner.string()?),
            "endpoint" => set_once(&mut endpoint, scanner.string()?),
            "labels" => set_once(&mut labels, self.read_labels(scanner)?),
            "cost" => set_once(&mut cost, scanner.digits()?.parse().ok()?),
            "costs" => set_once(&mut costs, self.read_costs(scanner, &mut cost)?),
            "wait_ms" => set_once(&mut wait_ms, scanner.digits()?.parse().ok()?),
            "limit" => set_once(&mut inline, scanner.nested(b'{')?),
            "limits" => set_once(&mut inline, scanner.nested(b'[')?),
            _ => None,
        })?;

        // Nested middleware sends 0 with a layer unit, which `costs_of` treats as no cost in requests.
        if cost == Some(0) && costs.is_some() {
            return None;
        }

        let inline = inline.map(|text| {
            if self.inline_texts.last() != Some(&text) {
                self.inline_texts.push(text);
            }
            self.inline_texts.len() - 1
        });
        let (prefix, labels) = (prefix.unwrap_or(DEFAULT_PREFIX), labels.unwrap_or(first..first));
        self.push(Item {
            prefix,
            endpoint: endpoint?,
            labels,
            cost: cost.unwrap_or(1),
            costs: costs.unwrap_or_default(),
            wait_ms: wait_ms.unwrap_or(0),
            inline,
        })
    }

    fn read_labels(&mut self, scanner: &mut Scanner<'a>) -> Option<Range<usize>> {
        let first = self.labels.len();
        scanner.object(|scanner, name| {
            self.labels.push((name.into(), scanner.label_value()?));
            (self.labels.len() - first <= MAX_LABELS).then_some(())
        })?;
        Some(first..self.labels.len())
    }

    fn read_costs(&mut self, scanner: &mut Scanner<'a>, requests: &mut Option<u64>) -> Option<Range<usize>> {
        let first = self.costs.len();
        scanner.object(|scanner, unit| {
            let cost = scanner.digits()?.parse().ok()?;
            if unit == Unit::REQUESTS {
                return set_once(requests, cost);
            }
            let place = self.costs[first..].binary_search_by(|(other, _)| (**other).cmp(unit)).err()?;
            self.costs.insert(first + place, (unit.into(), cost));
            UnitCosts::validate_others("costs", &self.costs[first..]).ok()
        })?;
        Some(first..self.costs.len())
    }

    /// Binds and validates a request whose labels are the last of the list.
    fn push(&mut self, mut item: Item<'a>) -> Option<()> {
        self.permissions.binds_plainly(item.prefix, item.endpoint, &self.labels[item.labels.start..]).then_some(())?;
        self.permissions.bound_labels().for_each(|(name, value)| self.labels.push((name.into(), value.into())));
        item.labels.end = self.labels.len();

        let labels = &mut self.labels[item.labels.clone()];
        if !is_ascending(labels) {
            labels.sort_unstable_by(|left, right| left.0.cmp(&right.0));
            is_ascending(labels).then_some(())?;
        }
        validate_labels(labels.iter().map(|(name, value)| (name, value))).ok()?;
        if self.items.last().is_none_or(|last| (last.prefix, last.endpoint) != (item.prefix, item.endpoint)) {
            validate_prefix(item.prefix).and(validate_endpoint(item.endpoint)).ok()?;
        }
        let is_plain = item.wait_ms <= MAX_WAIT_MS && labels.iter().all(|(name, _)| name != "endpoint");
        is_plain.then_some(())?;
        self.items.push(item);
        (self.items.len() <= MAX_REQUESTS).then_some(())
    }
}

fn is_ascending(labels: &[Label<'_>]) -> bool {
    labels.is_sorted_by(|left, right| left.0 < right.0)
}

fn set_once<T>(field: &mut Option<T>, value: T) -> Option<()> {
    field.replace(value).is_none().then_some(())
}

#[cfg(test)]
mod tests {
    use tollgate_api::{AcquireManyRequest, AcquireRequest, frames, parse_json};
    use tollgate_api_service::to_decide;

    use super::*;

    const ONE: &str =
        r#"{"prefix":"p", "endpoint":"a/b","labels":{"user":"ü1","org":10,"orh":""},"cost":20,"wait_ms":600000}"#;

    /// The body, and every body that one replaced, inserted or removed byte makes of it.
    fn mutations(body: &[u8]) -> Vec<Vec<u8>> {
        let mut bodies = vec![body.to_vec()];
        for place in 0..body.len() {
            bodies.push([&body[..place], &body[place + 1..]].concat());
            for byte in b"\0\x01\n\x0c \"\\,:{}[]-.019eg\x7f\xff" {
                bodies.extend([0, 1].map(|cut| [&body[..place], &[*byte], &body[place + cut..]].concat()));
            }
        }
        bodies
    }

    fn assert_agrees(
        body: &[u8],
        read: for<'a> fn(&mut PlainRequests<'a>, &'a [u8]) -> Option<()>,
        parse: fn(&[u8]) -> Option<Vec<AcquireRequest<'_>>>,
    ) {
        let (permissions, mut accepted) = (Permissions::default(), 0);
        for body in mutations(body) {
            let mut plain = PlainRequests::new(&permissions);
            if read(&mut plain, &body).is_none() {
                continue;
            }
            let text = String::from_utf8_lossy(&body);
            let parsed = parse(&body).unwrap_or_else(|| panic!("the full parser rejects {text}"));
            assert!(parsed.iter().all(|request| request.validate().is_ok()), "{text}");
            let expected: Vec<_> = parsed.iter().map(|request| to_decide(None, request, &[], None)).collect();
            assert_eq!(format!("{:?}", plain.requests(|_| None)), format!("{:?}", Some(expected)), "{text}");
            accepted += 1;
        }
        assert!(accepted > 100, "{accepted}");
    }

    #[test]
    fn the_full_parser_reads_every_accepted_request_alike() {
        assert_agrees(ONE.as_bytes(), |plain, body| plain.read_one(body), |body| Some(vec![parse_json(body).ok()?]));
    }

    #[test]
    fn the_full_parser_reads_every_accepted_list_alike() {
        let list = format!(r#"{{"requests":[{ONE},{{"endpoint":"e"}}, {},{ONE}]}}"#, ONE.replace("ü1", "2"));
        assert_agrees(
            list.as_bytes(),
            |plain, body| plain.read_list(body),
            |body| Some(parse_json::<AcquireManyRequest<'_>>(body).ok()?.requests),
        );
    }

    #[test]
    fn the_full_parser_reads_escaped_and_long_values_of_repeated_requests_alike() {
        let request =
            |a: &str, b: &str| format!(r#"{{"labels":{{"b":{b},"a":{a}}},"endpoint":"e","costs":{{"t":1}}}}"#);
        let (fixed, longest) = (r#""\u00fc""#, format!("{:?}", "x".repeat(256)));
        let requests = ["7", r#""\ud83d\ude00\/\"\u0020""#, &longest].map(|value| request(fixed, value));
        assert_agrees(
            format!(r#"{{"requests":[{}]}}"#, requests.join(",")).as_bytes(),
            |plain, body| plain.read_list(body),
            |body| Some(parse_json::<AcquireManyRequest<'_>>(body).ok()?.requests),
        );
    }

    #[test]
    fn the_full_parser_reads_repeated_requests_with_one_label_alike() {
        let mut frame = vec![frames::VERSION];
        let requests = ["a", "", "user-number-3", "ü", "5", "6", "7", "8"]
            .map(|user| format!(r#"{{"labels":{{"user":"{user}"}},"endpoint":"users/list"}}"#));
        for request in &requests {
            frames::write_request(&mut frame, &parse_json(request.as_bytes()).expect("a valid request"));
        }
        assert_agrees(&frame, |plain, body| plain.read_frame(body), |body| frames::read_requests(body).ok());
        assert_agrees(
            format!(r#"{{"requests":[{}]}}"#, requests.join(",")).as_bytes(),
            |plain, body| plain.read_list(body),
            |body| Some(parse_json::<AcquireManyRequest<'_>>(body).ok()?.requests),
        );
    }

    #[test]
    fn a_list_has_at_most_the_maximum_of_requests() {
        let permissions = Permissions::default();
        for count in [MAX_REQUESTS, MAX_REQUESTS + 1] {
            let requests = vec![ONE; count];
            let (list, mut frame) = (format!(r#"{{"requests":[{}]}}"#, requests.join(", ")), vec![frames::VERSION]);
            for request in requests {
                let request = AcquireRequest { wait_ms: 0, ..parse_json(request.as_bytes()).expect("a valid request") };
                frames::write_request(&mut frame, &request);
            }

            let (mut listed, mut framed) = (PlainRequests::new(&permissions), PlainRequests::new(&permissions));
            let accepted = [listed.read_list(list.as_bytes()), framed.read_frame(&frame)];
            assert_eq!(accepted, [(count == MAX_REQUESTS).then_some(()); 2]);
        }
    }

    #[test]
    fn the_full_parser_reads_all_accepted_costs_alike() {
        let list = r#"{"requests":[{"endpoint":"e","costs":{"t1":5,"requests":1,"t0":0,"layer.1":2}},
            {"endpoint":"e","cost":9,"costs":{"layer.1":1,"requests0":3}},{"endpoint":"e","costs":{}}]}"#;
        assert_agrees(
            list.as_bytes(),
            |plain, body| plain.read_list(body),
            |body| Some(parse_json::<AcquireManyRequest<'_>>(body).ok()?.requests),
        );
    }

    #[test]
    fn the_full_parser_reads_every_accepted_frame_alike() {
        // With the second cost, the frame as a whole is not UTF-8.
        for cost in [20, 200] {
            let mut frame = vec![frames::VERSION];
            let request = AcquireRequest { wait_ms: 0, cost, ..parse_json(ONE.as_bytes()).expect("a valid request") };
            (0..8).for_each(|_| frames::write_request(&mut frame, &request));
            assert_agrees(&frame, |plain, body| plain.read_frame(body), |body| frames::read_requests(body).ok());
        }
    }

    #[test]
    fn inline_limits_are_found_by_their_text_and_unusual_fields_are_left_to_the_full_parser() {
        for (fields, expected) in [
            (r#""limit": {"name":"}","by":["a"]} "#, Some(r#"{"name":"}","by":["a"]}"#)),
            (r#""limits":[{},{}]"#, Some("[{},{}]")),
            (r#""limit":[{}]"#, None),
            (r#""limit":{},"limits":[]"#, None),
            (r#""endpoint":"e""#, None),
            (r#""slice":1"#, None),
            (r#""labels":{"token":"t"}"#, None),
            (r#""labels":{"provider":"p"}"#, None),
            (r#""labels":{"endpoint":"other"}"#, None),
        ] {
            let (permissions, body) = (Permissions::default(), format!(r#"{{"endpoint":"e",{fields}}}"#));
            let mut plain = PlainRequests::new(&permissions);
            assert_eq!(
                plain.read_one(body.as_bytes()).map(|()| plain.inline_texts.concat()).as_deref(),
                expected,
                "{body}"
            );
        }
    }
}
