//! Prints the response to a range of any length, with bounded memory. A range that may be long is read in pages. The
//! server applies neither a limit nor a sort across pages, so this module does, with the same result.

use super::pages::{Pages, Pairs};
use super::sorting::Sorter;
use crate::context::Context;
use crate::error::CommandError;
use crate::output::{Format, PrintPair};
use quoin_client::{ClientError, ClientResponse};
use quoin_protocol::api::{
    Error, RangeRequest, RangeResponse, RangeSummary, Request, SortOrder, SortTarget,
};

/// The highest limit for which the server is asked for the whole response. It finds the first pairs of a sort
/// without sending the others.
const SHORT_LIMIT: i64 = 1_000;

/// Reads a range and prints it.
pub fn print(context: &mut Context<'_>, range: &RangeRequest<'_>) -> Result<(), CommandError> {
    let has_many = !range.range_end.is_empty() && !range.count_only;
    if has_many && !(1..=SHORT_LIMIT).contains(&range.limit) {
        return print_pages(context, range);
    }
    match context.client().range(range.clone()) {
        Ok(response) if range.count_only && context.output.format == Format::Simple => {
            context.line(response.body.count)
        }
        Ok(ClientResponse { header, body }) => context.output.print_range(&header, |print| {
            let RangeResponse { kvs, more, count } = body;
            kvs.into_iter().try_for_each(print)?;
            Ok(RangeSummary { more, count })
        }),
        Err(ClientError::Refused(Error::ResponseTooLarge)) if has_many => {
            print_pages(context, range)
        }
        Err(error) => Err(context.refusal_of(&Request::Range(range.clone()), error)),
    }
}

fn print_pages(context: &mut Context<'_>, range: &RangeRequest<'_>) -> Result<(), CommandError> {
    let client = context.client();
    let is_by_key = range.sort_target == SortTarget::Key;
    let by_key = RangeRequest {
        sort_target: SortTarget::Key,
        sort_order: if is_by_key {
            range.sort_order
        } else {
            SortOrder::None
        },
        keys_only: range.keys_only && range.sort_target != SortTarget::Value,
        ..range.clone()
    };
    let mut pages = Pages::new(&client, by_key);
    let first = pages.next_page()?.expect("every range has a first page");
    // A page counts only its own keys. The simple format does not show the count.
    let count = if first.body.more && context.output.format != Format::Simple {
        pages.count()?
    } else {
        first.body.count
    };
    let pairs = Pairs::after(first.body.kvs, pages);
    let limit = usize::try_from(range.limit).ok().filter(|it| *it > 0);
    let limit = limit.unwrap_or(usize::MAX);
    context.output.print_range(&first.header, |print| {
        let more = if is_by_key {
            print_first(pairs, limit, print)?
        } else {
            print_sorted(pairs, limit, range, print)?
        };
        Ok(RangeSummary { more, count })
    })
}

/// Prints up to `limit` pairs; returns whether there are more.
fn print_first(
    mut pairs: Pairs<'_>,
    limit: usize,
    print: &mut PrintPair<'_>,
) -> Result<bool, CommandError> {
    for _ in 0..limit {
        match pairs.next_pair()? {
            Some(pair) => print(pair)?,
            None => return Ok(false),
        }
    }
    Ok(pairs.next_pair()?.is_some())
}

/// Like [`print_first`], in the order of `range`.
fn print_sorted(
    mut pairs: Pairs<'_>,
    limit: usize,
    range: &RangeRequest<'_>,
    print: &mut PrintPair<'_>,
) -> Result<bool, CommandError> {
    // Without an order and filters, etcd and quoin sort only the first keys, one more than the limit.
    let sorts_all = range.sort_order != SortOrder::None || range.has_filters();
    let mut sorter = Sorter::new(range.sort_target, range.sort_order, limit);
    let mut read = 0;
    while (sorts_all || read <= limit)
        && let Some(pair) = pairs.next_pair()?
    {
        sorter.add(pair)?;
        read += 1;
    }
    sorter.finish(|mut pair| {
        if range.keys_only {
            pair.value.clear();
        }
        print(pair)
    })?;
    Ok(read > limit)
}
