//! Merges numbered services, such as `db1` and `db2`, into one role.
//!
//! If the services' strings differ only in a number that equals the service's position, counted
//! from 1, `{member}` replaces that number. Strings that differ in any other way become a variable
//! of the role, with one value for each member.

use std::rc::Rc;

use labrys_host::expand;
use toml::{Table, Value};

use super::service::Service;

/// Returns the fields of a role with one member for each service.
///
/// # Errors
/// The name of a field that prevents the merge: it is `image` and differs, or it differs in more
/// than the content of its strings. The name is `replicas` if one of several services has more than
/// one replica, and `include` if they are of several projects.
pub(super) fn merge(services: &[Service<'_>]) -> Result<Table, String> {
    if let [only] = services {
        return Ok(only.fields.clone());
    }
    if services.iter().any(|service| service.replicas > 1) {
        return Err("replicas".to_owned());
    }
    let is_apart = |service: &Service<'_>| !Rc::ptr_eq(&service.project, &services[0].project);
    if services.iter().any(is_apart) && services.iter().any(|one| !one.references.is_empty()) {
        return Err("include".to_owned());
    }
    // Each run merges these.
    let resolved: Vec<Table> = services.iter().map(|service| service.resolved.clone()).collect();
    merge_members(&resolved, 0)?;
    let own: Vec<Table> = services.iter().map(|service| service.fields.clone()).collect();
    let mut fields = merge_members(&own, 0)?;
    fields.insert("count".to_owned(), Value::Integer(services.len() as i64));
    Ok(fields)
}

/// Merges the fields of a role's members, as [`merge`] does. The role has `earlier` variables
/// already, whose names must not be used again.
pub(super) fn merge_members(members: &[Table], earlier: usize) -> Result<Table, String> {
    let mut variables = Variables { values: Table::new(), earlier };
    let mut fields = merge_tables(&members.iter().collect::<Vec<_>>(), &mut variables)?;
    if !variables.values.is_empty() {
        fields.insert("variables".to_owned(), variables.values.into());
    }
    Ok(fields)
}

/// The variables of a role, which are numbered.
struct Variables {
    values: Table,
    earlier: usize,
}

impl Variables {
    /// Adds a variable for `field` with one value for each member, and returns its placeholder.
    fn add(&mut self, field: &str, values: Vec<&str>) -> String {
        let stem = field.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let number = self.earlier + self.values.len() + 1;
        let name = format!("{}-{number}", stem.trim_end_matches('-'));
        let name = name.trim_start_matches('-');
        self.values.insert(name.to_owned(), values.into());
        format!("{{{name}}}")
    }
}

fn merge_tables(tables: &[&Table], variables: &mut Variables) -> Result<Table, String> {
    let mut merged = Table::new();
    for field in tables.iter().flat_map(|table| table.keys()) {
        if !merged.contains_key(field) {
            let values: Option<Vec<&Value>> = tables.iter().map(|table| table.get(field)).collect();
            merged.insert(
                field.clone(),
                merge_values(field, &values.ok_or(field.as_str())?, variables)?,
            );
        }
    }
    Ok(merged)
}

fn merge_values(
    field: &str,
    values: &[&Value],
    variables: &mut Variables,
) -> Result<Value, String> {
    fn all<'a, T>(values: &[&'a Value], convert: fn(&'a Value) -> Option<T>) -> Option<Vec<T>> {
        values.iter().map(|value| convert(value)).collect()
    }
    if values.iter().all(|value| *value == values[0]) {
        return Ok(values[0].clone());
    }
    if let Some(tables) = all(values, Value::as_table) {
        return merge_tables(&tables, variables).map(Value::Table);
    }
    if let Some(arrays) =
        all(values, Value::as_array).filter(|all| all.iter().all(|one| one.len() == all[0].len()))
    {
        let item = |index| {
            merge_values(
                field,
                &arrays.iter().map(|array| &array[index]).collect::<Vec<_>>(),
                variables,
            )
        };
        return (0..arrays[0].len()).map(item).collect::<Result<_, _>>().map(Value::Array);
    }
    if field == "image" {
        return Err(field.to_owned());
    }
    let texts = all(values, Value::as_str).ok_or(field)?;
    Ok(Value::from(with_member(&texts).unwrap_or_else(|| variables.add(field, texts))))
}

/// Returns a template that yields each of `texts` when `{member}` is replaced by that text's
/// position, counted from 1. Returns `None` if the texts differ in any other way.
fn with_member(texts: &[&str]) -> Option<String> {
    let runs = |text: &str| -> Vec<Vec<u8>> {
        text.as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
            .map(<[u8]>::to_vec)
            .collect()
    };
    let first = runs(texts[0]);
    let second = runs(texts[1]);
    let parts = first.iter().zip(&second).map(|(one, other)| {
        if one == other {
            String::from_utf8_lossy(one).into_owned()
        } else {
            // Replace only the last digit, so that 9091 and 9092 become `909{member}`.
            format!("{}{{member}}", String::from_utf8_lossy(&one[..one.len() - 1]))
        }
    });
    let template: String = parts.collect();
    // Beside a brace or a dollar sign, `{member}` may not be a variable.
    let fits = |(member, text): (usize, &&str)| {
        let member = member.to_string();
        let fill = |text| expand(text, &[], |name| (name == "member").then_some(member.as_str()));
        fill(&template) == fill(text)
    };
    (1..).zip(texts).all(fits).then_some(template)
}
