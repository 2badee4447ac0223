//! A directory in a bucket of an S3-compatible server.
//!
//! The client gets its endpoint and its credentials only from the specification. It reads no `AWS_` variable, follows no
//! redirect, and never calls an instance metadata service.

mod credentials;
mod crypto;
mod transport;

use std::{io::Read, sync::Arc};

use anyhow::{Context as _, anyhow};
use object_store::{
    MultipartUpload, ObjectStore as _, ObjectStoreExt as _, RetryConfig, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder},
    path::Path,
};
use tokio::runtime::Runtime;
use trireme_cluster::backup::S3;

/// A larger file is uploaded in parts.
const PART_BYTES: u64 = 8 << 20;
/// S3's limit.
const MAX_PARTS: u64 = 10_000;
/// The schedule retries the whole backup too.
const MAX_RETRIES: usize = 3;
const MAX_ERROR_LENGTH: usize = 300;

pub(super) struct Bucket {
    store: AmazonS3,
    name: String,
    prefix: Path,
    /// They are removed from errors.
    secrets: Vec<String>,
    runtime: Runtime,
}

impl Bucket {
    pub(super) fn open(name: &str, prefix: &str, settings: &S3) -> anyhow::Result<Self> {
        let endpoint = settings.endpoint.as_deref().context("backup.s3.endpoint is not set")?;
        let file = settings.credentials_file.as_deref().context("backup.s3.credentialsFile is not set")?;
        let credential = credentials::read(file).context("backup.s3.credentialsFile")?;
        let secrets = credential.token.iter().chain([&credential.secret_key]).cloned().collect();
        let store = AmazonS3Builder::new()
            .with_endpoint(endpoint)
            .with_bucket_name(name)
            .with_region(settings.signing_region())
            .with_credentials(Arc::new(StaticCredentialProvider::new(credential)))
            .with_crypto_provider(Arc::new(crypto::Ring))
            .with_http_connector(transport::Transport::new(settings.ca_file.as_deref()).context("backup.s3.caFile")?)
            // Amazon S3 requires a checksum if the bucket has a default retention.
            .with_checksum_algorithm(object_store::aws::Checksum::SHA256)
            // Not every server implements it.
            .with_disable_bulk_delete(true)
            .with_retry(RetryConfig { max_retries: MAX_RETRIES, ..RetryConfig::default() })
            .build()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Self { store, name: name.to_owned(), prefix: Path::parse(prefix)?, secrets, runtime })
    }

    pub(super) fn url(&self, file: &str) -> String {
        format!("s3://{}/{}", self.name, self.path(file))
    }

    /// The object appears only when all `bytes` have arrived.
    pub(super) fn upload(&self, file: &str, mut contents: impl Read, bytes: u64) -> anyhow::Result<()> {
        let path = self.path(file);
        let part_bytes = PART_BYTES.max(bytes.div_ceil(MAX_PARTS));
        let mut next_part = || {
            let mut part = Vec::new();
            contents.by_ref().take(part_bytes).read_to_end(&mut part).map(|_| part)
        };
        let mut upload = || {
            if bytes <= part_bytes {
                return self.wait(self.store.put(&path, next_part()?.into())).map(drop);
            }
            let mut upload: Box<dyn MultipartUpload> = self.wait(self.store.put_multipart(&path))?;
            let sent =
                (0..bytes.div_ceil(part_bytes)).try_for_each(|_| self.wait(upload.put_part(next_part()?.into())));
            let completed = sent.and_then(|()| self.wait(upload.complete()));
            // The server would retain the parts.
            completed.map(drop).inspect_err(|_| drop(self.wait(upload.abort())))
        };
        upload().with_context(|| format!("failed to upload {}", self.url(file)))
    }

    /// The names of the files, without those in subdirectories.
    pub(super) fn list(&self) -> anyhow::Result<Vec<String>> {
        let listing = self.wait(self.store.list_with_delimiter(Some(&self.prefix)));
        let objects = listing.with_context(|| format!("failed to list s3://{}/{}", self.name, self.prefix))?.objects;
        Ok(objects.iter().filter_map(|object| object.location.filename()).map(str::to_owned).collect())
    }

    pub(super) fn delete(&self, file: &str) -> anyhow::Result<()> {
        self.wait(self.store.delete(&self.path(file)))
    }

    fn path(&self, file: &str) -> Path {
        self.prefix.clone().join(file)
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> anyhow::Result<T> {
        self.runtime.block_on(request).map_err(|error| anyhow!(summarize(&error.to_string(), &self.secrets)))
    }
}

/// Reduces the library's error to its cause. The body of a response can quote the request, with its session token.
fn summarize(error: &str, secrets: &[String]) -> String {
    let error = secrets.iter().fold(error.to_owned(), |text, secret| text.replace(secret, "REDACTED"));
    let element = |name: &str| Some(error.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
    let summary = match element("Code") {
        Some(code) => format!("{code}: {}", element("Message").unwrap_or_default()),
        None => error.split_once(" - ").map_or(error.as_str(), |(_, cause)| cause).to_owned(),
    };
    String::from_iter(Vec::from_iter(summary.split_whitespace()).join(" ").chars().take(MAX_ERROR_LENGTH))
}

#[cfg(test)]
pub(super) mod tests {
    use std::{
        io::{self, BufRead as _, BufReader, Write as _},
        net::TcpListener,
        sync::mpsc,
    };

    use super::*;

    #[test]
    fn an_error_has_the_cause_and_no_secret() {
        let summarize = |cause: &str| {
            let error = format!("Generic S3 error: Error performing PUT https://s3.example/b/f in 3ms - {cause}");
            summarize(&error, &["t0ken".to_owned()])
        };
        let response = "Server returned non-2xx status code: 403 Forbidden: <?xml version=\"1.0\"?>\n<Error>\
                        <Code>SignatureDoesNotMatch</Code><Message>Check your key.</Message>\
                        <CanonicalRequest>x-amz-security-token:t0ken</CanonicalRequest></Error>";
        assert_eq!(summarize(response), "SignatureDoesNotMatch: Check your key.");
        assert_eq!(summarize("502 Bad Gateway:\nyou sent t0ken"), "502 Bad Gateway: you sent REDACTED");
    }

    /// A bucket whose server fails each request with `status`, and the head of each request.
    pub(in crate::backup) fn failing_bucket(status: &str) -> (Bucket, mpsc::Receiver<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let headers = format!("location: {endpoint}/moved\r\ncontent-length: 0\r\nconnection: close");
        let response = format!("HTTP/1.1 {status}\r\n{headers}\r\n\r\n");
        let (sender, heads) = mpsc::channel::<String>();
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map(Result::unwrap) {
                let head = BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty());
                sender.send(head.map(|line| line + "\n").collect()).unwrap();
                stream.write_all(response.as_bytes()).unwrap();
                // Closing with an unread body would reset the connection.
                let _closed = io::copy(&mut stream, &mut io::sink());
            }
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "aws_access_key_id=id\naws_secret_access_key=throwaway").unwrap();
        let settings = S3 { endpoint: Some(endpoint), credentials_file: Some(file.path().to_owned()), ..S3::default() };
        (Bucket::open("bucket", "site", &settings).unwrap(), heads)
    }

    fn requests_of_upload(contents: &[u8], status: &str) -> Vec<String> {
        let (bucket, heads) = failing_bucket(status);
        bucket.upload("file", contents, contents.len() as u64).unwrap_err();
        heads.try_iter().collect()
    }

    #[test]
    fn an_upload_has_a_checksum_and_is_split_above_8_mib() {
        let small = requests_of_upload(b"abc", "403 Forbidden").remove(0);
        assert!(small.starts_with("PUT /bucket/site/file "), "{small}");
        assert!(small.contains("x-amz-checksum-sha256: ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=\n"), "{small}");
        let large = requests_of_upload(&vec![0; (8 << 20) + 1], "403 Forbidden").remove(0);
        assert!(large.starts_with("POST /bucket/site/file?uploads"), "{large}");
        assert!(large.contains("x-amz-checksum-algorithm: SHA256\n"), "{large}");
    }

    #[test]
    fn a_redirect_is_not_followed() {
        let heads = requests_of_upload(b"abc", "307 Temporary Redirect");
        assert!(!heads.is_empty() && !heads.concat().contains("/moved"), "{heads:?}");
    }
}
