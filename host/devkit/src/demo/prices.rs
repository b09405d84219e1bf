//! Recorded prices: a CSV file with the columns `unix_seconds,FEED@SOURCE,...` and a row for each time.

use std::path::Path;

use eigenshift_env::files::{FileError, file_error, read_text};

/// Decimals of a price in the feed contracts.
const DECIMALS: u32 = 8;

const MAX_FILE_BYTES: u64 = 16 * 1024 * 1024;
const MAX_COLUMNS: usize = 64;

const ECB: &str = include_str!("../../../../examples/price-oracle/data/ecb.csv");

/// Why a price file is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PricesError {
    #[error(transparent)]
    Csv(#[from] csv::Error),
    #[error("the file is empty")]
    Empty,
    #[error("the file has no rows")]
    NoRows,
    /// Line numbers start at 1.
    #[error("line {line}: {why}")]
    Line { line: usize, why: PriceLineError },
}

/// Why a line of a price file is invalid.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PriceLineError {
    #[error("expected the column names unix_seconds,FEED@SOURCE,...")]
    Header,
    #[error("{0:?} is not a column name: expected FEED@SOURCE, each of 1 to 32 printable characters")]
    ColumnName(String),
    #[error("{0} columns: expected 1 to {MAX_COLUMNS}")]
    ColumnCount(usize),
    #[error("{feed}@{name} appears twice", feed = column.feed, name = column.source)]
    DuplicateColumn { column: Column },
    #[error("the first field is not a time in seconds since 1970")]
    Time,
    #[error("the time must be later than in the row before")]
    TimeOrder,
    #[error("there are {prices} prices for {columns} columns")]
    PriceCount { prices: usize, columns: usize },
    #[error(
        "{0:?} is not a price: expected a number above zero with at most 8 decimals and nothing between thousands, like 1234.5"
    )]
    Price(String),
}

/// The prices of one feed from one source, for example `EUR/USD` from `ecb`. Each name has at most 32 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub feed: String,
    pub source: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Seconds since 1970.
    pub time: u64,
    /// One price for each column, in units of 10^-8.
    pub prices: Vec<i128>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prices {
    pub columns: Vec<Column>,
    /// Ascending by time.
    pub rows: Vec<Row>,
}

/// A feed, with the positions of its sources in [`Prices::columns`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Feed {
    pub name: String,
    pub columns: Vec<usize>,
}

const fn line_error(line: usize, why: PriceLineError) -> PricesError {
    PricesError::Line { line, why }
}

fn column(text: &str) -> Result<Column, PricesError> {
    let fits = |part: &str| (1..=32).contains(&part.len()) && part.bytes().all(|byte| byte.is_ascii_graphic());
    match text.split_once('@') {
        Some((feed, source)) if fits(feed) && fits(source) => Ok(Column { feed: feed.into(), source: source.into() }),
        _ => Err(line_error(1, PriceLineError::ColumnName(text.to_owned()))),
    }
}

/// Reads a price above zero, with at most 15 digits before the point and 8 after it.
fn price(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |part: &str, max: usize| part.len() <= max && part.bytes().all(|byte| byte.is_ascii_digit());
    if whole.is_empty() || !digits(whole, 15) || !digits(fraction, DECIMALS as usize) {
        return None;
    }
    let padded = format!("{whole}{fraction:0<width$}", width = DECIMALS as usize);
    padded.parse().ok().filter(|value| *value > 0)
}

impl Prices {
    /// Reads a file, or the built-in rates of the European Central Bank.
    pub fn read(path: Option<&Path>) -> Result<Self, FileError> {
        match path {
            None => Self::parse(ECB).map_err(|error| file_error(Path::new("the built-in prices"), error)),
            Some(path) => Self::parse(&read_text(path, MAX_FILE_BYTES)?).map_err(|error| file_error(path, error)),
        }
    }

    pub fn parse(text: &str) -> Result<Self, PricesError> {
        // Spreadsheets of many countries separate fields with semicolons, and write a comma in numbers.
        let separator = if text.lines().next().is_some_and(|head| head.contains(';')) { b';' } else { b',' };
        let mut reader = csv::ReaderBuilder::new();
        reader.has_headers(false).flexible(true).trim(csv::Trim::All).delimiter(separator);
        let mut records = reader.from_reader(text.as_bytes()).into_records().map(|record| {
            let record = record?;
            let line = record.position().map_or(0, |position| usize::try_from(position.line()).unwrap_or_default());
            Ok::<_, PricesError>((line, record))
        });
        let (_, header) = records.next().ok_or(PricesError::Empty)??;
        let mut names = header.iter();
        if names.next() != Some("unix_seconds") {
            return Err(line_error(1, PriceLineError::Header));
        }
        let columns = names.map(column).collect::<Result<Vec<_>, _>>()?;
        if columns.is_empty() || columns.len() > MAX_COLUMNS {
            return Err(line_error(1, PriceLineError::ColumnCount(columns.len())));
        }
        for (index, column) in columns.iter().enumerate() {
            if columns.iter().take(index).any(|other| other == column) {
                return Err(line_error(1, PriceLineError::DuplicateColumn { column: column.clone() }));
            }
        }
        let mut rows: Vec<Row> = Vec::new();
        for record in records {
            let (line, fields) = record?;
            // In a file with commas, "1,234" may mean 1234.
            let point = if separator == b';' { "." } else { "," };
            let row = row(line, fields.iter().map(ToString::to_string), point, columns.len())?;
            if rows.last().is_some_and(|last| last.time >= row.time) {
                return Err(line_error(line, PriceLineError::TimeOrder));
            }
            rows.push(row);
        }
        if rows.is_empty() {
            return Err(PricesError::NoRows);
        }
        Ok(Self { columns, rows })
    }

    /// Returns the feeds in the order of their first columns.
    pub fn feeds(&self) -> Vec<Feed> {
        let mut feeds: Vec<Feed> = Vec::new();
        for (index, column) in self.columns.iter().enumerate() {
            match feeds.iter_mut().find(|feed| feed.name == column.feed) {
                Some(feed) => feed.columns.push(index),
                None => feeds.push(Feed { name: column.feed.clone(), columns: vec![index] }),
            }
        }
        feeds
    }
}

fn row(line: usize, mut fields: impl Iterator<Item = String>, point: &str, columns: usize) -> Result<Row, PricesError> {
    let time = fields.next().and_then(|field| field.parse().ok());
    let time = time.ok_or(line_error(line, PriceLineError::Time))?;
    let fields: Vec<String> = fields.collect();
    if fields.len() != columns {
        return Err(line_error(line, PriceLineError::PriceCount { prices: fields.len(), columns }));
    }
    let parse = |field: &String| {
        price(&field.replace(',', point)).ok_or_else(|| line_error(line, PriceLineError::Price(field.clone())))
    };
    Ok(Row { time, prices: fields.iter().map(parse).collect::<Result<_, _>>()? })
}

/// Returns the median as the contract computes it. For an even number of prices, it is the lower one of the two in the
/// middle.
pub fn median(mut prices: Vec<i128>) -> Option<i128> {
    prices.sort_unstable();
    prices.get(prices.len().checked_sub(1)? / 2).copied()
}

/// Shows a price with at least two decimals, and no other trailing zeros.
pub fn display(price: i128) -> String {
    let scale = 10_i128.pow(DECIMALS);
    let fraction = format!("{:08}", (price % scale).abs());
    let mut shown = fraction.trim_end_matches('0').to_owned();
    while shown.len() < 2 {
        shown.push('0');
    }
    format!("{}.{shown}", price / scale)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read_and_feeds_keep_their_order() {
        let prices = Prices::parse("unix_seconds,B@x,A@y,B@z\n1,2.5,3,0.00000001\n2,1,1,1\n").unwrap();
        assert_eq!(prices.rows.first().unwrap().prices, vec![250_000_000, 300_000_000, 1]);
        let feed = |name: &str, columns: &[usize]| Feed { name: name.to_owned(), columns: columns.to_owned() };
        assert_eq!(prices.feeds(), [feed("B", &[0, 2]), feed("A", &[1])]);
    }

    #[test]
    fn spreadsheets_may_quote_fields_and_separate_them_with_semicolons() {
        let plain = Prices::parse("unix_seconds,EUR/USD@ecb\n1762527600,1.1561\n").unwrap();
        for text in [
            "\"unix_seconds\",\"EUR/USD@ecb\"\r\n\"1762527600\",\"1.1561\"\r\n\r\n",
            "unix_seconds; EUR/USD@ecb\n1762527600; 1,1561\n",
        ] {
            assert_eq!(Prices::parse(text).unwrap(), plain, "{text}");
        }
    }

    #[test]
    fn an_error_names_the_line() {
        let cases = [
            ("", None),
            ("unix_seconds,A@x\n", None),
            ("time,A@x\n1,2\n", Some(1)),
            ("unix_seconds,A\n1,2\n", Some(1)),
            ("unix_seconds,A@x,A@x\n1,2,2\n", Some(1)),
            ("unix_seconds,A@x\n1,2\n2,\n", Some(3)),
            ("unix_seconds,A@x\n1,\"1,234\"\n", Some(2)),
            ("unix_seconds,A@x\n1,0\n", Some(2)),
            ("unix_seconds,A@x\n1,-1\n", Some(2)),
            ("unix_seconds,A@x\n1,1e3\n", Some(2)),
            ("unix_seconds,A@x\n1,1.123456789\n", Some(2)),
            ("unix_seconds,A@x\n1,1,1\n", Some(2)),
            ("unix_seconds,A@x\nnoon,1\n", Some(2)),
            ("unix_seconds,A@x\n2,1\n2,1\n", Some(3)),
        ];
        for (text, line) in cases {
            let named = match Prices::parse(text).unwrap_err() {
                PricesError::Line { line, .. } => Some(line),
                PricesError::Csv(_) | PricesError::Empty | PricesError::NoRows => None,
            };
            assert_eq!(named, line, "{text:?}");
        }
    }

    #[test]
    fn the_median_of_an_even_number_is_the_lower() {
        assert_eq!(median(vec![3, 1]), Some(1));
        assert_eq!(median(vec![3, 1, 2]), Some(2));
        assert_eq!(median(vec![4, 3, 1, 2]), Some(2));
        assert_eq!(median(vec![]), None);
    }

    #[test]
    fn prices_are_shown_as_people_write_them() {
        assert_eq!(display(116_950_000), "1.1695");
        assert_eq!(display(2_000_000_000_000), "20000.00");
        assert_eq!(display(1), "0.00000001");
    }
}
