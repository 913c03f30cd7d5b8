//! A request that is encoded once, so that the generator only overwrites digits.

use memchr::memmem::find_iter;

/// Marks the digits of the user's number.
pub(super) const USER: &str = "########";
/// Marks the digits of the same user again, in a second command.
pub(super) const SAME_USER: &str = "%%%%%%%%";
/// Marks the digits of an organization: the last two digits of the user's number.
pub(super) const ORG: &str = "@@";
/// The number of organizations.
pub(super) const ORGS: u64 = 10_u64.pow(ORG.len() as u32);

/// The bytes of a request, with the offsets of its marks. The nth mark of each kind belongs to the nth user.
#[derive(Clone)]
pub(super) struct Template {
    bytes: Vec<u8>,
    users: Vec<usize>,
    same_users: Vec<usize>,
    orgs: Vec<usize>,
}

impl Template {
    pub(super) fn new(bytes: Vec<u8>) -> Self {
        let [users, same_users, orgs] = [USER, SAME_USER, ORG].map(|mark| find_iter(&bytes, mark).collect());
        Self { bytes, users, same_users, orgs }
    }

    /// Decisions that one request asks for.
    pub(super) fn decisions(&self) -> usize {
        self.users.len()
    }

    /// Adds bytes without marks to the end.
    pub(super) fn append(&mut self, bytes: &[u8]) {
        self.bytes.extend(bytes);
    }

    /// The request for the next users.
    pub(super) fn fill(&mut self, mut next_user: impl FnMut() -> u64) -> &[u8] {
        for (index, offset) in self.users.iter().enumerate() {
            let user = next_user();
            write_digits(&mut self.bytes[*offset..][..USER.len()], user);
            for (offsets, mark) in [(&self.same_users, SAME_USER), (&self.orgs, ORG)] {
                if let Some(offset) = offsets.get(index) {
                    write_digits(&mut self.bytes[*offset..][..mark.len()], user);
                }
            }
        }
        &self.bytes
    }
}

fn write_digits(field: &mut [u8], mut number: u64) {
    for digit in field.iter_mut().rev() {
        *digit = b'0' + (number % 10) as u8;
        number /= 10;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_decision_gets_a_user_and_its_organization() {
        let mut template = Template::new(format!("{ORG}/{USER};").repeat(2).into_bytes());
        let mut users = [1_234, 199_999, 7, 0].into_iter();
        assert_eq!(template.decisions(), 2);
        assert_eq!(template.fill(|| users.next().unwrap()), b"34/00001234;99/00199999;");
        assert_eq!(template.fill(|| users.next().unwrap()), b"07/00000007;00/00000000;");
    }
}
