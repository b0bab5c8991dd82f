//! etcd's ranges of keys, and the options that filter, sort and limit their results.

use bytes::Bytes;
use tonic::Status;

use super::errors::{require_key, unknown_value};
use crate::api::etcd::{
    KeyValue, RangeRequest, RangeResponse, ResponseHeader, SortOrder, SortTarget,
};
use crate::database::successor;
use crate::machine::{Query, RECORD_BYTES, RangeQuery, RangeResult, Record, Revision};

const MAX_REPLY_MIB: usize = 64;

/// An empty `end` means the key alone, and a zero byte means no end.
pub fn range_of(key: &Bytes, end: &Bytes) -> RangeQuery {
    let end = match end[..] {
        [] => Some(successor(key)),
        [0] => None,
        _ => Some(end.clone()),
    };
    RangeQuery { start: key.clone(), end, limit: 0 }
}

/// A number that is not positive means the present.
pub fn revision_of(number: i64) -> Option<Revision> {
    (number > 0).then_some(Revision(number.cast_unsigned()))
}

pub fn key_value(key: Bytes, record: &Record) -> KeyValue {
    KeyValue {
        key,
        create_revision: record.created.0.cast_signed(),
        mod_revision: record.modified.0.cast_signed(),
        version: record.version.cast_signed(),
        value: record.value.clone(),
        lease: record.lease.map_or(0, |lease| lease.0.cast_signed()),
    }
}

pub fn key_values(page: RangeResult) -> impl Iterator<Item = KeyValue> {
    page.items.into_iter().map(|(key, record)| key_value(key, &record))
}

pub fn check(request: &RangeRequest) -> Result<(), Status> {
    SortOrder::try_from(request.sort_order).map_err(unknown_value)?;
    SortTarget::try_from(request.sort_target).map_err(unknown_value)?;
    require_key(&request.key)
}

/// Builds a response from all pages of its range. etcd counts the keys beyond the limit too.
pub struct Selection<'a> {
    request: &'a RangeRequest,
    response: RangeResponse,
}

impl Selection<'_> {
    pub fn new(request: &RangeRequest) -> Selection<'_> {
        Selection { request, response: RangeResponse::default() }
    }

    /// Returns the query for the next page, which reads no values that cannot matter.
    pub fn query(&self, range: &RangeQuery, revision: Option<Revision>) -> Query {
        let Selection { request, response } = self;
        let mut range = range.clone();
        let keeps_first = request.limit > 0
            && request.sort_target() == SortTarget::Key
            && request.sort_order() != SortOrder::Descend;
        let is_full = keeps_first && response.kvs.len() as i64 >= request.limit;
        let ignores_values = request.keys_only && request.sort_target() != SortTarget::Value;
        if is_full || request.count_only || ignores_values {
            return Query::Keys { range, revision };
        }
        if keeps_first && response.count == 0 {
            range.limit = u32::try_from(request.limit).unwrap_or(0);
        }
        Query::Range { range, revision }
    }

    pub fn add(&mut self, page: RangeResult) -> Result<(), Status> {
        let Selection { request, response } = self;
        response.count += page.items.len() as i64;
        if request.count_only {
            return Ok(());
        }
        response.kvs.extend(key_values(page).filter(|pair| is_wanted(pair, request)));
        sort(&mut response.kvs, request);
        if let Ok(limit @ 1..) = usize::try_from(request.limit) {
            response.more |= response.kvs.len() > limit;
            response.kvs.truncate(limit);
        }
        if self.size_bytes() > MAX_REPLY_MIB << 20 {
            return Err(Status::resource_exhausted(format!(
                "the reply would exceed {MAX_REPLY_MIB} MiB. Read the range in parts, with a limit"
            )));
        }
        Ok(())
    }

    /// Estimates the memory that the pairs so far take.
    pub fn size_bytes(&self) -> usize {
        self.response.kvs.iter().map(|pair| RECORD_BYTES + pair.key.len() + pair.value.len()).sum()
    }

    pub fn finish(mut self, header: ResponseHeader) -> RangeResponse {
        self.response.header = Some(header);
        if self.request.keys_only {
            self.response.kvs.iter_mut().for_each(|pair| pair.value.clear());
        }
        self.response
    }
}

fn is_wanted(pair: &KeyValue, request: &RangeRequest) -> bool {
    let is_within = |revision, min, max| min <= revision && (max == 0 || revision <= max);
    is_within(pair.mod_revision, request.min_mod_revision, request.max_mod_revision)
        && is_within(pair.create_revision, request.min_create_revision, request.max_create_revision)
}

fn sort(pairs: &mut [KeyValue], request: &RangeRequest) {
    pairs.sort_by(|one, other| {
        let ascending = match request.sort_target() {
            SortTarget::Key => one.key.cmp(&other.key),
            SortTarget::Version => one.version.cmp(&other.version),
            SortTarget::Create => one.create_revision.cmp(&other.create_revision),
            SortTarget::Mod => one.mod_revision.cmp(&other.mod_revision),
            SortTarget::Value => one.value.cmp(&other.value),
        };
        if request.sort_order() == SortOrder::Descend { ascending.reverse() } else { ascending }
    });
}
