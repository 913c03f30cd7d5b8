//! A certificate authority for tests, which writes PEM files.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair,
};

/// A self-signed certificate authority that issues certificates for any name.
#[derive(Debug)]
pub struct Authority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    folder: PathBuf,
}

/// Files of a certificate and its key.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    /// PEM of the certificate.
    pub cert: PathBuf,
    /// PEM of its key, which only the owner can read.
    pub key: PathBuf,
}

impl Authority {
    /// Creates an authority that stores all its certificates under `folder`.
    ///
    /// # Panics
    /// If the folder is not writable, or already contains an authority with this name.
    #[must_use]
    pub fn new(name: &str, folder: &Path) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().expect("a key can be made");
        let issuer = CertifiedIssuer::self_signed(params, key).expect("it signs itself");
        let authority = Self { issuer, folder: folder.join(name) };
        fs::create_dir(&authority.folder).expect("the folder is new");
        fs::write(authority.certificate(), authority.issuer.pem()).expect("it can be written");
        authority
    }

    /// The path of the CA certificate.
    #[must_use]
    pub fn certificate(&self) -> PathBuf {
        self.folder.join("ca.pem")
    }

    /// Issues a certificate for `names` that expires on January 1 of `until`. The files are named after the first name.
    ///
    /// # Panics
    /// If `names` is empty or contains an invalid name.
    #[must_use]
    pub fn certify(&self, names: &[&str], until: i32) -> CertificateFiles {
        let mut params = CertificateParams::new(names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>())
            .expect("they are names");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.not_after = rcgen::date_time_ymd(until, 1, 1);
        // By default, Envoy accepts no other curve.
        let own = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key can be made");
        let certificate = params.signed_by(&own, &self.issuer).expect("it is signed");
        let name = names.first().expect("a certificate names something");
        let files = CertificateFiles {
            cert: self.folder.join(format!("{name}.pem")),
            key: self.folder.join(format!("{name}.key")),
        };
        fs::write(&files.cert, certificate.pem()).expect("it can be written");
        fs::write(&files.key, own.serialize_pem()).expect("it can be written");
        fs::set_permissions(&files.key, Permissions::from_mode(0o600)).expect("it is ours");
        files
    }
}
