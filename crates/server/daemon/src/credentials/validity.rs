//! Times between which certificates are good.

use std::path::Path;
use std::time::Duration;

use x509_parser::parse_x509_certificate;

use crate::credentials::CredentialError;
use crate::credentials::certificates::certificates;

/// Share of a certificate's time that is left when it should have been renewed: nine days of ninety.
const LATE: f64 = 0.1;

/// Checks that the first certificate in `cert_file` is good at `now`, counted from 1970, and not about to end.
///
/// # Errors
/// One that has expired, is not good yet, or has less than a tenth of its time left; a file without a certificate.
pub(crate) fn check_validity(cert_file: &Path, now: Duration) -> Result<(), CredentialError> {
    let found = certificates(cert_file)?;
    let problem = |problem: String| CredentialError::new(cert_file, problem);
    let (_, certificate) =
        parse_x509_certificate(&found[0]).map_err(|error| problem(format!("holds no X.509 certificate: {error}")))?;
    let (start, end) = (certificate.validity().not_before, certificate.validity().not_after);
    let (starts, now, ends) = (start.timestamp() as f64, now.as_secs_f64(), end.timestamp() as f64);
    if now < starts {
        return Err(problem(format!("is not valid before {start}: is the clock of this machine right?")));
    }
    if now > ends {
        return Err(problem(format!("expired on {end}: clients refuse it")));
    }
    if (ends - now) < (ends - starts) * LATE {
        return Err(problem(format!("expires on {end}: renew it")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;

    #[test]
    fn a_certificate_is_to_be_renewed_before_it_ends() {
        let folder = tempfile::tempdir().expect("a folder can be made");
        let file = folder.path().join("cert");
        let mut made = rcgen::CertificateParams::new(["node".to_owned()]).expect("it is a name");
        (made.not_before, made.not_after) = (rcgen::date_time_ymd(2026, 1, 1), rcgen::date_time_ymd(2026, 4, 11));
        let key = rcgen::KeyPair::generate().expect("it is made");
        std::fs::write(&file, made.self_signed(&key).expect("it is signed").pem()).expect("it is written");

        // 2026 begins 20,454 days after 1970.
        for (day, told) in [
            (-1, "is not valid before"),
            (0, ""),
            (89, ""),
            (91, "expires on Apr 11 00:00:00 2026 +00:00: renew it"),
            (101, "expired on Apr 11"),
        ] {
            let now = Duration::from_secs(DAY * 20_454_u64.saturating_add_signed(day));
            let checked = check_validity(&file, now).err().map(|error| error.problem).unwrap_or_default();
            assert!(checked.starts_with(told) && checked.is_empty() == told.is_empty(), "day {day}: {checked}");
        }
        assert!(check_validity(folder.path(), Duration::ZERO).is_err());
    }
}
