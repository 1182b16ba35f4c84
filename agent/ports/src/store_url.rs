//! The URL of an object or a prefix in any store.

use std::fmt;

/// Ends the name of a container where it is kept as that of a bucket. No name in either store contains an `@`.
const IN_AZURE: &str = "@azure";

/// The kinds of stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// S3, or a store with its API.
    S3,
    /// Azure Blob Storage.
    Azure,
}

impl Scheme {
    /// How its URLs begin.
    pub const fn beginning(self) -> &'static str {
        match self {
            Self::S3 => "s3://",
            Self::Azure => "az://",
        }
    }
}

/// `s3://BUCKET/PATH` or `az://CONTAINER/PATH`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreUrl {
    /// The kind of store.
    pub scheme: Scheme,
    /// The bucket or container.
    pub bucket: String,
    /// A key or a prefix, without slashes at its ends.
    pub path: String,
}

impl StoreUrl {
    /// `None` if the text does not begin with the scheme of a store.
    pub fn parse(text: &str) -> Option<Self> {
        let after = |scheme: Scheme| Some((scheme, text.strip_prefix(scheme.beginning())?));
        let (scheme, rest) = after(Scheme::S3).or_else(|| after(Scheme::Azure))?;
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        Some(Self { scheme, bucket: bucket.into(), path: path.trim_matches('/').into() })
    }

    /// Whether the text is a URL with a query, which may be a SAS token and must then be neither stored nor printed.
    pub fn has_token(text: &str) -> bool {
        let scheme = text.split_once("://").filter(|(_, rest)| rest.contains('?'));
        scheme.is_some_and(|(scheme, _)| scheme != "s3" && !scheme.contains('/'))
    }

    /// The bucket with its scheme in one word, for settings and stored keys, which have no place for a scheme.
    pub fn qualified_bucket(&self) -> String {
        match self.scheme {
            Scheme::S3 => self.bucket.clone(),
            Scheme::Azure => format!("{}{IN_AZURE}", self.bucket),
        }
    }

    /// The URL of `path` in a [qualified bucket](Self::qualified_bucket).
    pub fn new(qualified_bucket: &str, path: &str) -> Self {
        let container = qualified_bucket.strip_suffix(IN_AZURE);
        let scheme = if container.is_some() { Scheme::Azure } else { Scheme::S3 };
        Self { scheme, bucket: container.unwrap_or(qualified_bucket).into(), path: path.into() }
    }

    /// The URL of a stored `QUALIFIED_BUCKET/PATH`, escaped for a message.
    pub fn quote_place(place: &str) -> String {
        let (bucket, path) = place.split_once('/').unwrap_or((place, ""));
        Self::new(bucket, path).to_string().escape_debug().to_string()
    }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}/{}", self.scheme.beginning(), self.bucket, self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_its_scheme_in_each_form() {
        for (text, place) in [("s3://b/p/q", "b/p/q"), ("az://b/p/q", "b@azure/p/q")] {
            let url = StoreUrl::parse(&format!("{text}/")).expect(text);
            assert_eq!(format!("{}/{}", url.qualified_bucket(), url.path), place);
            assert_eq!(StoreUrl::quote_place(place), text);
        }
        assert_eq!(StoreUrl::parse("gs://b/p"), None);
    }

    #[test]
    fn a_question_mark_in_a_key_or_a_file_name_is_no_token() {
        let texts = ["az://c/p?sig=1", "https://a/c?sig=1", "s3://b/p?", "./az://c?", "why?"];
        assert_eq!(texts.map(StoreUrl::has_token), [true, true, false, false, false]);
    }
}
