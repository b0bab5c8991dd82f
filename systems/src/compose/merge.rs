//! Merges numbered services into one role.
//!
//! Texts that differ only in the service's position get `{member}`. Other differences become variables of the role.

use toml::{Table, Value};

use super::service::Service;

/// Returns the fields of a role with one member for each service. The error is the field in whose structure they differ.
pub(super) fn merge(services: &[Service]) -> Result<Table, String> {
    if let [only] = services {
        return Ok(only.fields.clone());
    }
    if services.iter().any(|service| service.replicas > 1) {
        return Err("replicas".to_owned());
    }
    let mut variables = Table::new();
    let tables: Vec<&Table> = services.iter().map(|service| &service.fields).collect();
    let mut fields = merge_tables(&tables, &mut variables)?;
    fields.insert("count".to_owned(), Value::Integer(services.len() as i64));
    if !variables.is_empty() {
        fields.insert("variables".to_owned(), variables.into());
    }
    Ok(fields)
}

fn merge_tables(tables: &[&Table], variables: &mut Table) -> Result<Table, String> {
    let mut merged = Table::new();
    for field in tables.iter().flat_map(|table| table.keys()) {
        if !merged.contains_key(field) {
            let values: Option<Vec<&Value>> = tables.iter().map(|table| table.get(field)).collect();
            merged.insert(field.clone(), merge_values(field, &values.ok_or(field.as_str())?, variables)?);
        }
    }
    Ok(merged)
}

fn merge_values(field: &str, values: &[&Value], variables: &mut Table) -> Result<Value, String> {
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
        let item =
            |index| merge_values(field, &Vec::from_iter(arrays.iter().map(|array| &array[index])), variables);
        return (0..arrays[0].len()).map(item).collect::<Result<_, _>>().map(Value::Array);
    }
    let texts = all(values, Value::as_str).filter(|_| field != "image").ok_or(field)?;
    Ok(Value::from(with_member(&texts).unwrap_or_else(|| {
        let stem = field.to_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        let name = format!("{}-{}", stem.trim_matches('-'), variables.len() + 1);
        variables.insert(name.clone(), texts.into());
        format!("{{{name}}}")
    })))
}

/// Returns a template for texts that differ only in numbers that equal their position, from 1.
fn with_member(texts: &[&str]) -> Option<String> {
    let runs = |text: &str| -> Vec<Vec<u8>> {
        text.as_bytes()
            .chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit())
            .map(<[u8]>::to_vec)
            .collect()
    };
    let (first, second) = (runs(texts[0]), runs(texts[1]));
    let parts = first.iter().zip(&second).map(|(one, other)| match one == other {
        true => String::from_utf8_lossy(one).into_owned(),
        // Also the last digit of a longer number: 9091, 9092.
        false => format!("{}{{member}}", String::from_utf8_lossy(&one[..one.len() - 1])),
    });
    let template: String = parts.collect();
    let fits = |(member, text): (usize, &&str)| template.replace("{member}", &member.to_string()) == *text;
    (1..).zip(texts).all(fits).then_some(template)
}
