//! The cases that reach the host: clock, random bytes, output and HTTP.

use std::time::{SystemTime, UNIX_EPOCH};

use eigenshift_guest::http::Request;

use crate::Outcome;

pub fn run(case: &str, input: &str) -> Outcome {
    Ok(match case {
        "clock" => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().to_string(),
        "print" => {
            println!("stdout says {input}");
            eprintln!("stderr says {input}");
            "printed".to_owned()
        }
        // libc allocates here. Its heap must not overlap that of the global allocator.
        "heap" => {
            let before = input.repeat(1000);
            let variable = std::env::var(input);
            let file = std::fs::read(input);
            format!("{} {} {}", variable.is_ok(), file.is_ok(), before.matches(input).count())
        }
        "sdk" => String::from_utf8(Request::get(input).query("and", "a&b").send()?.body)?,
        "sdk-header" => Request::get(input).header("x key", "secret").send()?.status.to_string(),
        #[cfg(feature = "chrono")]
        "chrono" => chrono::Utc::now().to_rfc3339(),
        #[cfg(feature = "rand")]
        "rand" => format!("{:032x}", rand::random::<u128>()),
        #[cfg(feature = "sockets")]
        "sockets" => std::net::TcpStream::connect(input)?.peer_addr()?.to_string(),
        #[cfg(feature = "waki")]
        "waki" => String::from_utf8(waki::Client::new().get(input).send()?.body()?)?,
        #[cfg(feature = "wasip2")]
        "wasip2" => {
            let can_write = wasip2::cli::stdout::get_stdout().check_write()? > 0;
            format!("{can_write} {}", wasip2::clocks::wall_clock::now().seconds)
        }
        #[cfg(feature = "wstd")]
        "wstd" => {
            use wstd::http::{Body, Client, Error, Request};
            let request = Request::get(input).body(Body::empty())?;
            wstd::runtime::block_on(async move {
                let mut body = Client::new().send(request).await?.into_body();
                Ok::<_, Error>(body.str_contents().await?.to_owned())
            })?
        }
        #[cfg(feature = "popular")]
        _ => crate::popular::run(case, input)?,
        #[cfg(not(feature = "popular"))]
        _ => return Err("unknown case".into()),
    })
}
