//! Parses dates and times of day, as programming languages and spreadsheets write them.

use chrono::{DateTime, NaiveDate, NaiveTime};

use super::clock::BILLION;

pub(super) const DAY_NS: i128 = 86_400 * BILLION;

/// The last ones are those of JavaScript's `toString` and `toUTCString`.
const UNAMBIGUOUS_DATES: [&str; 5] =
    ["%d.%m.%Y", "%d-%b-%Y", "%b %d, %Y", "%a %b %d %Y", "%a, %d %b %Y"];

/// Parses a date with a time of day into nanoseconds since 1970. A time alone counts from midnight.
pub(super) fn parse_date_ns(text: &str, is_day_first: bool) -> Option<i128> {
    let colon = text.find(':')?;
    if colon <= 2 {
        return parse_time_of_day_ns(text);
    }
    // By far the commonest form has a faster parser.
    if let Ok(date) = DateTime::parse_from_rfc3339(text) {
        return Some(
            i128::from(date.timestamp()) * BILLION + i128::from(date.timestamp_subsec_nanos()),
        );
    }
    let numeric = match text.find(['-', '/']) {
        Some(4) => ["%Y-%m-%d", "%Y/%m/%d"],
        _ if is_day_first => ["%d/%m/%Y", "%d-%m-%Y"],
        _ => ["%m/%d/%Y", "%m-%d-%Y"],
    };
    let mut formats = numeric.into_iter().chain(UNAMBIGUOUS_DATES);
    let (date, time) = formats.find_map(|it| NaiveDate::parse_and_remainder(text, it).ok())?;
    let midnight_s = date.and_time(NaiveTime::MIN).and_utc().timestamp();
    let time = time.strip_prefix(['T', 't', ' ', ','])?;
    Some(i128::from(midnight_s) * BILLION + parse_time_of_day_ns(time)?)
}

/// Parses a date as Jackson writes it, such as `[2026,1,31,12,0,5,250]`. Trailing zeros are left out.
pub(super) fn parse_date_parts_ns(json: &str) -> Option<i128> {
    let mut parts: Vec<u32> = serde_json::from_str(json).ok()?;
    (5..=7).contains(&parts.len()).then_some(())?;
    parts.resize(7, 0);
    let [year, month, day, hours, minutes, seconds, nanos] = parts[..] else { return None };
    let date = NaiveDate::from_ymd_opt(year.try_into().ok()?, month, day)?;
    let time = date.and_hms_nano_opt(hours, minutes, seconds, nanos)?;
    time.and_utc().timestamp_nanos_opt().map(i128::from)
}

/// Parses a time such as `12:30:05.25+02:00` into nanoseconds since midnight UTC.
fn parse_time_of_day_ns(text: &str) -> Option<i128> {
    // Go also prints the zone name and the monotonic clock reading (`m=…`).
    let text = text.split(" m=").next().unwrap_or_default();
    // JavaScript and Java name the zone in brackets.
    let text = text.split(['(', '[']).next().unwrap_or_default();
    let text = match text.rsplit_once(' ') {
        Some((before, zone))
            if before.contains(['+', '-'])
                && zone.bytes().all(|byte| byte.is_ascii_uppercase()) =>
        {
            before
        }
        _ => text.trim_end_matches(" UTC"),
    };
    let text = text.trim();
    let end = text.find(['Z', 'z', '+', '-']).unwrap_or(text.len());
    let (clock, offset) = (text[..end].trim_end_matches("GMT").trim(), &text[end..]);
    let (clock, half_of_day) =
        clock.split_at(clock.find(char::is_alphabetic).unwrap_or(clock.len()));
    let two_digits = |text: &str, max: i128| -> Option<i128> {
        let is_two = text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit());
        is_two.then(|| text.parse().ok()).flatten().filter(|number| *number <= max)
    };
    let mut parts = clock.trim_end().split(':');
    let hours = match (parts.next()?.parse::<i128>().ok()?, half_of_day) {
        (hours @ 0..=23, "") => hours,
        (hours @ 1..=12, "AM" | "am") => hours % 12,
        (hours @ 1..=12, "PM" | "pm") => hours % 12 + 12,
        _ => return None,
    };
    let minutes = two_digits(parts.next()?, 59)?;
    let seconds = parts.next().unwrap_or("00");
    let (seconds, fraction) = seconds.split_once(['.', ',']).unwrap_or((seconds, ""));
    if parts.next().is_some() || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: String = fraction.chars().chain(std::iter::repeat('0')).take(9).collect();
    let offset_s = match offset.as_bytes().first() {
        Some(sign @ (b'+' | b'-')) => {
            let digits = offset[1..].replace(':', "");
            let minutes = if digits.len() == 2 { "00" } else { digits.get(2..)? };
            let seconds = two_digits(digits.get(..2)?, 23)? * 3_600 + two_digits(minutes, 59)? * 60;
            if *sign == b'+' { seconds } else { -seconds }
        }
        Some(_) if offset.len() > 1 => return None,
        _ => 0,
    };
    let seconds = hours * 3_600 + minutes * 60 + two_digits(seconds, 60)? - offset_s;
    Some(seconds * BILLION + fraction.parse::<i128>().ok()?)
}
