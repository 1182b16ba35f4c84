//! Converts JSON values to DynamoDB's attribute values and back. Every `u64` survives exactly: DynamoDB
//! numbers have 38 digits and are sent as text. JSON null and DynamoDB's sets, binary values and null are
//! refused, because no record uses them.

use aws_sdk_dynamodb::types::AttributeValue;
use serde_json::{Map, Number, Value};
use std::collections::HashMap;

/// A row or a map attribute, in the SDK's type.
pub(crate) type Attributes = HashMap<String, AttributeValue>;

/// Converts a JSON value. The error names what DynamoDB can't store.
pub(crate) fn to_attribute(value: &Value) -> Result<AttributeValue, String> {
    Ok(match value {
        Value::Null => return Err("a JSON null can't be stored: leave the attribute out".into()),
        Value::Bool(flag) => AttributeValue::Bool(*flag),
        Value::Number(number) => AttributeValue::N(number.to_string()),
        Value::String(text) => AttributeValue::S(text.clone()),
        Value::Array(values) => {
            AttributeValue::L(values.iter().map(to_attribute).collect::<Result<_, _>>()?)
        }
        Value::Object(map) => AttributeValue::M(to_attributes(map)?),
    })
}

/// Converts a JSON object.
pub(crate) fn to_attributes(map: &Map<String, Value>) -> Result<Attributes, String> {
    map.iter().map(|(name, value)| Ok((name.clone(), to_attribute(value)?))).collect()
}

/// Converts an attribute value to JSON. The error names the type that no record uses.
#[expect(clippy::wildcard_enum_match_arm, reason = "the SDK's enum may grow")]
pub(crate) fn to_json(value: &AttributeValue) -> Result<Value, String> {
    Ok(match value {
        AttributeValue::Bool(flag) => Value::Bool(*flag),
        AttributeValue::N(digits) => Value::Number(number(digits)?),
        AttributeValue::S(text) => Value::String(text.clone()),
        AttributeValue::L(values) => {
            Value::Array(values.iter().map(to_json).collect::<Result<_, _>>()?)
        }
        AttributeValue::M(map) => Value::Object(to_json_map(map)?),
        AttributeValue::B(_) | AttributeValue::Bs(_) => return Err("it is binary".into()),
        AttributeValue::Ns(_) | AttributeValue::Ss(_) => return Err("it is a set".into()),
        AttributeValue::Null(_) => return Err("it is null".into()),
        _ => return Err("its kind is unknown".into()),
    })
}

/// Converts a row or a map attribute to a JSON object.
pub(crate) fn to_json_map(map: &Attributes) -> Result<Map<String, Value>, String> {
    map.iter()
        .map(|(name, value)| match to_json(value) {
            Ok(json) => Ok((name.clone(), json)),
            Err(why) => Err(format!("attribute {name}: {why}")),
        })
        .collect()
}

/// Whole numbers are exact; anything else becomes the nearest float.
fn number(digits: &str) -> Result<Number, String> {
    if let Ok(whole) = digits.parse::<u64>() {
        return Ok(whole.into());
    }
    if let Ok(whole) = digits.parse::<i64>() {
        return Ok(whole.into());
    }
    let float = digits.parse::<f64>().ok().and_then(Number::from_f64);
    float.ok_or_else(|| format!("invalid number {digits}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn values_survive_both_conversions() {
        let value = json!({
            "most": u64::MAX, "least": i64::MIN, "text": "", "flag": false, "part": 0.5,
            "list": [1, "two", {"three": [true]}], "empty": {}
        });
        let converted = to_attribute(&value).expect("no null inside");
        assert_eq!(to_json(&converted).expect("just converted"), value);
    }

    #[test]
    fn types_that_no_record_uses_are_refused() {
        assert!(to_attribute(&json!([null])).is_err());
        for unused in [
            AttributeValue::Null(true),
            AttributeValue::Ss(vec!["a".into()]),
            AttributeValue::N("1e999".into()),
        ] {
            assert!(to_json(&unused).is_err(), "{unused:?}");
        }
    }
}
