//! Shows the behaviour that the request names. `tasks.toml` has the results that all languages must give.

use std::hash::{BuildHasher, RandomState};
use std::time::{Instant, UNIX_EPOCH};

use eigenshift_guest::codec::json;
use eigenshift_guest::{Avs, B256, Chain, Payload, Task, TaskError, http, keccak256, keyvalue, secrets};

const URL: &str = "https://api.example.org/price";

fn price() -> Result<Vec<u8>, TaskError> {
    let key = secrets::get("api-key")?;
    let reply = http::Request::get(URL).header("authorization", [b"Bearer ", key.trim_ascii()].concat()).send()?;
    if reply.status == 404 {
        return Err(TaskError::InvalidTask("the service has no such price".into()));
    }
    let body = reply.error_for_status()?.body;
    keyvalue::set("last-price", &body)?;
    Ok(body)
}

fn show(behaviour: &[u8]) -> Result<Vec<u8>, TaskError> {
    Ok(match behaviour {
        b"log" => {
            eigenshift_guest::error!("from the SDK");
            println!("from standard output");
            eprintln!("from the standard logger");
            "logged".into()
        }
        b"clock" => UNIX_EPOCH.elapsed().unwrap().as_secs().to_string().into(),
        b"elapsed" => Instant::now().elapsed().as_nanos().to_string().into(),
        b"date" => {
            chrono::DateTime::parse_from_rfc3339("2024-05-06T07:08:09+02:00").unwrap().timestamp().to_string().into()
        }
        b"json" => json::from_str::<json::Value>(r#"{ "a": [1, "\u00fc"] }"#).unwrap().to_string().into(),
        b"random" => {
            let runs = keyvalue::increment(&format!("runs-{}", UNIX_EPOCH.elapsed().unwrap().as_secs()), 1)?;
            let count = keyvalue::increment(&format!("random-{}", RandomState::new().hash_one(0)), 1)?;
            if count == runs { "own" } else { "shared" }.into()
        }
        b"file" => std::fs::read("avs.toml").unwrap_or("none".into()),
        b"status" => http::Request::get(URL).send()?.status.to_string().into(),
        b"price" => price()?,
        b"last-price" => keyvalue::get("last-price")?.unwrap_or_default(),
        b"delete" => {
            keyvalue::increment("count", 1)?;
            keyvalue::delete("count")?;
            keyvalue::increment("count", 1)?.to_string().into()
        }
        b"secret" => {
            let key = secrets::get("api-key")?;
            format!("{} {}", key.len(), key.trim_ascii().len()).into()
        }
        b"unlisted-secret" => secrets::get("other")?,
        b"failure" => return Err(TaskError::Other("no result".into())),
        b"retry" => return Err(TaskError::RetryAfterMs(1000)),
        b"not-applicable" => return Err(TaskError::NotApplicable("not here".into())),
        b"bug" => panic!("a bug"),
        _ => return Err(TaskError::InvalidTask("no such behaviour".into())),
    })
}

pub struct Plugin;

impl Avs for Plugin {
    type Request = Vec<u8>;
    type Response = Vec<u8>;
    type Extension = ();
    const NAME: &'static str = "behaviours";
    const VERSION: &'static str = "0.1.0";
    const SCHEMA: &'static str = "text -> text";

    fn on_task_request(task: &Task<Vec<u8>>, _chain: &Chain) -> Result<Vec<Vec<u8>>, TaskError> {
        Ok(vec![show(&task.request)?])
    }

    fn digest(_task: &Task<Vec<u8>>, response: &Vec<u8>) -> B256 {
        keccak256(response.encode())
    }
}

eigenshift_guest::export!(Plugin);
