//! [`ServerAddr`]: the value of `--queue`.

use std::str::FromStr;

use async_nats::ConnectOptions;
use percent_encoding::percent_decode_str;

/// The address of a NATS server, with the credentials from its URL.
#[derive(Clone)]
pub struct ServerAddr {
    /// The URL without them.
    pub(super) server: async_nats::ServerAddr,
    login: Login,
}

/// The credentials of a URL. As in NATS's own clients, a name without a password is a token.
#[derive(Clone, PartialEq, Eq)]
enum Login {
    Anonymous,
    Token(String),
    Password { user: String, password: String },
}

impl ServerAddr {
    pub(super) fn options(&self) -> ConnectOptions {
        match self.login.clone() {
            Login::Anonymous => ConnectOptions::new(),
            Login::Token(token) => ConnectOptions::with_token(token),
            Login::Password { user, password } => {
                ConnectOptions::with_user_and_password(user, password)
            }
        }
    }
}

impl FromStr for ServerAddr {
    type Err = anyhow::Error;

    fn from_str(url: &str) -> anyhow::Result<ServerAddr> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("nats", url));
        // A parser of URLs would take a `/` in the password, as from Base64, for the end of the
        // host, and connect to a machine with the user's name.
        let (credentials, host) = rest.rsplit_once('@').unwrap_or(("", rest));
        let decode = |text| percent_decode_str(text).decode_utf8().map(String::from);
        let login = match credentials.split_once(':') {
            Some((user, password)) => {
                Login::Password { user: decode(user)?, password: decode(password)? }
            }
            None if credentials.is_empty() => Login::Anonymous,
            None => Login::Token(decode(credentials)?),
        };
        Ok(ServerAddr { server: format!("{scheme}://{host}").parse()?, login })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_with_and_without_percent_encoding() {
        let password = |user: &str, password: &str| Login::Password {
            user: user.to_owned(),
            password: password.to_owned(),
        };
        for (url, login) in [
            ("queue:7", Login::Anonymous),
            ("nats://s3%2Fcr3t@queue:7", Login::Token("s3/cr3t".to_owned())),
            ("tls://ci%40shop:a%2Bb%3D@queue:7", password("ci@shop", "a+b=")),
            ("nats://ci:12/a+b==@queue:7/", password("ci", "12/a+b==")),
            ("ci:a:b@c#d?100%@queue:7", password("ci", "a:b@c#d?100%")),
            ("nats://ci:@queue:7", password("ci", "")),
        ] {
            let address: ServerAddr = url.parse().expect(url);
            assert!(address.login == login, "{url}");
            assert_eq!((address.server.host(), address.server.port()), ("queue", 7), "{url}");
        }
    }
}
