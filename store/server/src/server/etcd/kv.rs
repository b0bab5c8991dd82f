//! The service `KV`. A put or a deletion is a transaction with one operation.

use std::collections::BTreeSet;

use labrys_raft::ReadMode;
use tonic::{Request, Response, Status};

use super::errors::{self, mismatch, require_key, unknown_value, unsupported};
use super::ranges::{self, Selection, key_values, range_of, revision_of};
use super::{Answer, Etcd};
use crate::api::etcd::services::k_v_server::KV;
use crate::api::etcd::{
    CompactionRequest, Compare, CompareResult, CompareTarget, DeleteRangeRequest,
    DeleteRangeResponse, HeaderResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, ResponseOp, TxnRequest, TxnResponse,
};
use crate::database::successor;
use crate::machine::{
    Condition, Done, Found, LeaseId, Operand, Operation, RangeResult, Relation, Revision, Step,
    StepResult, Transaction,
};

/// The length of each list in a transaction, as in etcd.
const MAX_OPERATIONS: usize = 128;

/// A decoded [`TxnRequest`].
#[derive(Default)]
struct Txn {
    compare: Vec<Compare>,
    success: Vec<RequestOp>,
    failure: Vec<RequestOp>,
}

fn decoded<T: prost::Message + Default>(items: Vec<bytes::Bytes>) -> Result<Vec<T>, Status> {
    if items.len() > MAX_OPERATIONS {
        return Err(Status::invalid_argument("etcdserver: too many operations in txn request"));
    }
    items
        .into_iter()
        .map(|item| T::decode(item).map_err(|error| Status::invalid_argument(error.to_string())))
        .collect()
}

#[tonic::async_trait]
impl KV for Etcd {
    /// Reads page by page at one revision, so that the applier has time for other work.
    async fn range(&self, request: Request<RangeRequest>) -> Answer<RangeResponse> {
        let request = request.get_ref();
        ranges::check(request)?;
        let mut range = range_of(&request.key, &request.range_end);
        let revision = revision_of(request.revision);
        let mode = if request.serializable { ReadMode::Local } else { ReadMode::ReadIndex };
        let mut selection = Selection::new(request);
        let first = self.read(selection.query(&range, revision), mode).await?;
        let revision = revision.or(Some(first.revision));
        let mut page = page_of(first.found)?;
        while page.more
            && let Some((last, _)) = page.items.last()
        {
            range.start = successor(last);
            selection.add(page)?;
            let _reservation = self.node.handle.reply_memory.hold(selection.size_bytes());
            page = match self.read(selection.query(&range, revision), ReadMode::Local).await?.found
            {
                // The client has named no revision. etcd's clients repeat a read after this code.
                Found::Problem(_) if request.revision <= 0 => {
                    return Err(Status::unavailable(
                        "a compaction has overtaken the read. Try again",
                    ));
                }
                found => page_of(found)?,
            };
        }
        selection.add(page)?;
        Ok(Response::new(selection.finish(self.header(first.revision))))
    }

    async fn put(&self, request: Request<PutRequest>) -> Answer<PutResponse> {
        let operation = RequestOp { put: Some(request.into_inner()), ..RequestOp::default() };
        self.execute(operation).await?.put.map(Response::new).ok_or_else(mismatch)
    }

    async fn delete_range(
        &self,
        request: Request<DeleteRangeRequest>,
    ) -> Answer<DeleteRangeResponse> {
        let operation =
            RequestOp { delete_range: Some(request.into_inner()), ..RequestOp::default() };
        self.execute(operation).await?.delete_range.map(Response::new).ok_or_else(mismatch)
    }

    async fn txn(&self, request: Request<TxnRequest>) -> Answer<TxnResponse> {
        let TxnRequest { compare, success, failure } = request.into_inner();
        let txn = Txn {
            compare: decoded(compare)?,
            success: decoded(success)?,
            failure: decoded(failure)?,
        };
        self.transact(&txn).await.map(Response::new)
    }

    async fn compact(&self, request: Request<CompactionRequest>) -> Answer<HeaderResponse> {
        let CompactionRequest { revision, physical } = request.into_inner();
        if physical {
            return Err(unsupported("`physical`: it frees compacted revisions bit by bit"));
        }
        let written = self
            .write(Operation::Compact { revision: revision_of(revision).unwrap_or_default() })
            .await?;
        let Done::Compacted { .. } = written.done else {
            return Err(errors::of_result(&written.done));
        };
        Ok(Response::new(HeaderResponse { header: Some(self.header(written.revision)) }))
    }
}

impl Etcd {
    async fn execute(&self, operation: RequestOp) -> Result<ResponseOp, Status> {
        let request = Txn { success: vec![operation], ..Txn::default() };
        self.transact(&request).await?.responses.pop().ok_or_else(mismatch)
    }

    async fn transact(&self, request: &Txn) -> Result<TxnResponse, Status> {
        let written = self.write(operation_of(request)?).await?;
        let (succeeded, results) = match written.done {
            Done::Step(StepResult::Put) => (true, vec![StepResult::Put]),
            Done::Transaction { held, results } => (held, results),
            other => return Err(errors::of_result(&other)),
        };
        let header = self.header(written.revision);
        let mut results = results.into_iter();
        let operations = if succeeded { &request.success } else { &request.failure };
        let responses = operations
            .iter()
            .map(|operation| response_to(operation, &mut results, header.clone()))
            .collect::<Result<_, _>>()?;
        Ok(TxnResponse { header: Some(header), succeeded, responses })
    }
}

fn page_of(found: Found) -> Result<RangeResult, Status> {
    match found {
        Found::Range(page) => Ok(page),
        Found::Problem(problem) => Err(errors::of_revision(problem)),
        _ => Err(mismatch()),
    }
}

fn operation_of(request: &Txn) -> Result<Operation, Status> {
    let Txn { compare, success, failure } = request;
    let conditions: Vec<Condition> = compare.iter().map(condition_of).collect::<Result<_, _>>()?;
    let mut then = steps_of(success)?;
    let otherwise = steps_of(failure)?;
    if writes_a_key_twice(&then) || writes_a_key_twice(&otherwise) {
        return Err(Status::invalid_argument("etcdserver: duplicate key given in txn request"));
    }
    // Some defects concern only a plain put.
    if conditions.is_empty() && matches!(then[..], [Step::Put { .. }]) {
        return Ok(Operation::Step(then.remove(0)));
    }
    Ok(Operation::Transaction(Transaction { conditions, then, otherwise }))
}

fn condition_of(compare: &Compare) -> Result<Condition, Status> {
    require_key(&compare.key)?;
    if !compare.range_end.is_empty() {
        return Err(unsupported("a comparison of a range"));
    }
    let unsigned = |number: i64| {
        u64::try_from(number).map_err(|_| unsupported("a comparison with a negative number"))
    };
    let operand = match CompareTarget::try_from(compare.target).map_err(unknown_value)? {
        CompareTarget::Version => Operand::Version(unsigned(compare.version())?),
        CompareTarget::Create => Operand::Created(Revision(unsigned(compare.create_revision())?)),
        CompareTarget::Mod => Operand::Modified(Revision(unsigned(compare.mod_revision())?)),
        CompareTarget::Value => Operand::Value(compare.value.clone().unwrap_or_default()),
        CompareTarget::Lease => Operand::Lease(compare.lease()),
    };
    let relation = match CompareResult::try_from(compare.result).map_err(unknown_value)? {
        CompareResult::Equal => Relation::Equal,
        CompareResult::Greater => Relation::Greater,
        CompareResult::Less => Relation::Less,
        CompareResult::NotEqual => Relation::NotEqual,
    };
    Ok(Condition::Key { key: compare.key.clone(), relation, operand })
}

/// An operation with `prev_kv` becomes a read and a write.
fn steps_of(operations: &[RequestOp]) -> Result<Vec<Step>, Status> {
    let mut steps = Vec::new();
    for operation in operations {
        match (&operation.range, &operation.put, &operation.delete_range) {
            _ if operation.txn.is_some() => return Err(unsupported("nested transactions")),
            (Some(range), None, None) => {
                ranges::check(range)?;
                if range.revision > 0 {
                    return Err(unsupported("`revision` in a transaction"));
                }
                steps.push(Step::WholeRange(range_of(&range.key, &range.range_end)));
            }
            (None, Some(put), None) => {
                require_key(&put.key)?;
                if put.ignore_value || put.ignore_lease {
                    return Err(unsupported("`ignore_value` and `ignore_lease`"));
                }
                if put.prev_kv {
                    steps.push(Step::WholeRange(range_of(&put.key, &successor(&put.key))));
                }
                let lease = (put.lease != 0).then_some(LeaseId(put.lease.cast_unsigned()));
                steps.push(Step::Put { key: put.key.clone(), value: put.value.clone(), lease });
            }
            (None, None, Some(delete)) => {
                require_key(&delete.key)?;
                let range = range_of(&delete.key, &delete.range_end);
                if delete.prev_kv {
                    steps.push(Step::WholeRange(range.clone()));
                }
                steps.push(Step::DeleteRange(range));
            }
            _ => {
                return Err(Status::invalid_argument("an operation must have exactly one request"));
            }
        }
    }
    Ok(steps)
}

/// Deletions may overlap each other.
fn writes_a_key_twice(steps: &[Step]) -> bool {
    let is_deleted = |key| {
        steps.iter().any(|step| matches!(step, Step::DeleteRange(range) if range.contains(key)))
    };
    let mut keys = BTreeSet::new();
    steps
        .iter()
        .any(|step| matches!(step, Step::Put { key, .. } if !keys.insert(key) || is_deleted(key)))
}

/// Takes the results of the [steps](steps_of) of one operation.
fn response_to(
    operation: &RequestOp,
    results: &mut impl Iterator<Item = StepResult>,
    header: ResponseHeader,
) -> Result<ResponseOp, Status> {
    let mut read_if = |has_read: bool| match has_read.then(|| results.next()) {
        None => Ok(RangeResult::default()),
        Some(Some(StepResult::Range(page))) => Ok(page),
        Some(_) => Err(mismatch()),
    };
    let mut response = ResponseOp::default();
    if let Some(range) = &operation.range {
        let mut selection = Selection::new(range);
        selection.add(read_if(true)?)?;
        response.range = Some(selection.finish(header));
    } else if let Some(put) = &operation.put {
        let prev_kv = key_values(read_if(put.prev_kv)?).next();
        let Some(StepResult::Put) = results.next() else { return Err(mismatch()) };
        response.put = Some(PutResponse { header: Some(header), prev_kv });
    } else if let Some(delete) = &operation.delete_range {
        let prev_kvs = key_values(read_if(delete.prev_kv)?).collect();
        let Some(StepResult::DeletedRange { count }) = results.next() else {
            return Err(mismatch());
        };
        response.delete_range = Some(DeleteRangeResponse {
            header: Some(header),
            deleted: count.cast_signed(),
            prev_kvs,
        });
    }
    Ok(response)
}
