//! Parses and encodes the templates of HTTP requests.

use hyper::{HeaderMap, Method};

use crate::stores::cluster_file::format::CommandVariables;
use crate::stores::http::HttpConnection;

/// An HTTP request template from the cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HttpRequestTemplate {
    method: Method,
    path: String,
    headers: Vec<(String, String)>,
    body: String,
}

impl HttpRequestTemplate {
    /// Parses a request line, headers, an empty line and the body.
    ///
    /// # Errors
    /// If a line is malformed; the message quotes it.
    pub(super) fn parse(text: &str) -> Result<HttpRequestTemplate, String> {
        let text = text.trim_start();
        let splits = ["\n\n", "\r\n\r\n"].into_iter().filter_map(|it| text.split_once(it));
        let (head, body) = splits.min_by_key(|it| it.0.len()).unwrap_or((text.trim_end(), ""));
        let mut lines = head.lines();
        let first = lines.next().unwrap_or_default();
        let wrong = || {
            format!(
                "invalid request line `{first}`: expected a method and a path, such as `GET /$KEY`"
            )
        };
        let (method, path) = first.trim().split_once(' ').ok_or_else(wrong)?;
        let method = method.parse().map_err(|_| wrong())?;
        let path = path.trim();
        if !path.starts_with('/') || path.contains(' ') {
            return Err(wrong());
        }
        let mut headers: Vec<(String, String)> = lines
            .map(|line| {
                let (name, value) = line
                    .split_once(':')
                    .ok_or_else(|| format!("invalid header `{line}`: expected `Name: value`"))?;
                Ok((name.trim().to_owned(), value.trim().to_owned()))
            })
            .collect::<Result<_, String>>()?;
        let body = body.strip_suffix('\n').unwrap_or(body).to_owned();
        // Most frameworks parse JSON only with this header.
        let has_type = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("content-type"));
        if !has_type && body.trim_start().starts_with(['{', '[']) {
            headers.push(("Content-Type".into(), "application/json".into()));
        }
        Ok(HttpRequestTemplate { method, path: path.to_owned(), headers, body })
    }

    /// Prepares the request on `connection`, and returns it as text.
    pub(super) fn encode(
        &self,
        connection: &mut HttpConnection,
        variables: &CommandVariables,
    ) -> Result<String, String> {
        let (path, body) = (variables.expand(&self.path), variables.expand(&self.body));
        let (mut headers, mut text) = (HeaderMap::new(), format!("{} {path}\n", self.method));
        for (name, value) in &self.headers {
            let wrong = || format!("`{name}: {value}` is not a valid HTTP header");
            text.extend([name, ": ", &variables.expand(value), "\n"]);
            let name: hyper::header::HeaderName = name.parse().map_err(|_| wrong())?;
            headers.insert(name, variables.expand(value).parse().map_err(|_| wrong())?);
        }
        // A pasted length fits only one value.
        if let Some(length) = headers.get_mut(hyper::header::CONTENT_LENGTH) {
            *length = body.len().into();
        }
        text.extend(["\n", &body]);
        connection.encode(self.method.clone(), &encode_path(&path), headers, body.into())?;
        Ok(text)
    }
}

/// Percent-encodes the characters of a setting's value that would end or invalidate a request path.
pub(in crate::stores::cluster_file) fn encode_path(path: &str) -> String {
    let mut encoded = String::with_capacity(path.len());
    for character in path.chars() {
        match character {
            ' ' | '"' | '#' | '<' | '>' | '`' => {
                encoded += &format!("%{:02X}", u32::from(character))
            }
            _ => encoded.push(character),
        }
    }
    encoded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_template_is_parsed_into_method_path_headers_and_body() {
        let text = "PUT /$KEY\nX-Client: $NODE\n\n{\"v\": $VALUE}";
        let write = HttpRequestTemplate::parse(text).unwrap();
        assert_eq!((write.method.as_str(), write.path.as_str()), ("PUT", "/$KEY"));
        let headers = [("X-Client", "$NODE"), ("Content-Type", "application/json")];
        assert_eq!(write.headers, headers.map(|(name, value)| (name.to_owned(), value.to_owned())));
        for other in ["PUT /$KEY\n\n$VALUE", "PUT /$KEY\ncontent-type: text/plain\n\n{}"] {
            let headers = HttpRequestTemplate::parse(other).unwrap().headers;
            assert!(headers.iter().all(|(_, value)| value != "application/json"), "{other}");
        }
        assert_eq!(write.body, "{\"v\": $VALUE}");
    }
}
