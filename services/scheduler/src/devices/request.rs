//! A claim's requests and subrequests in one form, with their classes resolved and their selectors compiled.

use std::sync::Arc;

use k8s_openapi::api::resource::v1::{
    DeviceClaim, DeviceClass, DeviceRequest, DeviceSelector, DeviceSubRequest, DeviceTaint, DeviceToleration,
    ExactDeviceRequest, ResourceClaim,
};
use trireme_client::Object as _;
use trireme_machinery::placement::{Taint, Toleration};

use super::Devices;
use super::capacity::{self, Amounts};
use super::selector::Selector;

/// One way to satisfy a request: the exact request, or one of its subrequests.
pub(super) struct Request {
    /// The claim's position.
    pub(super) claim: usize,
    /// `request` or `request/subrequest`.
    pub(super) name: String,
    /// A subrequest's position in `firstAvailable`.
    pub(super) rank: Option<usize>,
    pub(super) class: Arc<DeviceClass>,
    /// `None` for all matching devices.
    pub(super) count: Option<usize>,
    pub(super) admin_access: bool,
    /// Those of the class, then its own, each with its name for errors.
    pub(super) selectors: Vec<(String, Arc<Selector>)>,
    pub(super) tolerations: Option<Vec<DeviceToleration>>,
    pub(super) capacity: Amounts,
}

pub(super) fn spec(claim: &ResourceClaim) -> Option<&DeviceClaim> {
    claim.spec.as_ref()?.devices.as_ref()
}

impl Request {
    /// The request's alternatives, in the order of preference. Fails if one of them can never be evaluated.
    pub(super) fn alternatives(
        devices: &Devices,
        (position, claim): (usize, &ResourceClaim),
        request: &DeviceRequest,
    ) -> Result<Vec<Self>, String> {
        let parse = |name: String, rank, request: ExactDeviceRequest| {
            let unsupported = |what: &str| format!("claim {}, request {name}: {what}", claim.key());
            let class_name = &request.device_class_name;
            let class = devices.class(class_name);
            let class = class.ok_or_else(|| format!("request {name}: device class {class_name} does not exist"))?;
            if request.derived_attributes.is_some() {
                return Err(unsupported("derived attributes are not supported"));
            }
            let count = match request.allocation_mode.as_deref().unwrap_or("ExactCount") {
                "ExactCount" => Some(usize::try_from(request.count.unwrap_or(1)).unwrap_or(usize::MAX).max(1)),
                "All" => None,
                other => return Err(unsupported(&format!("unsupported count mode {other}"))),
            };
            let class_selectors = class.spec.as_ref().and_then(|spec| spec.selectors.as_deref());
            let mut selectors = compile(&format!("class {class_name}"), class_selectors)?;
            selectors.extend(compile(&format!("claim {}", claim.key()), request.selectors.as_deref())?);
            Ok(Self {
                claim: position,
                name,
                rank,
                class: class.clone(),
                count,
                admin_access: request.admin_access == Some(true),
                selectors,
                tolerations: request.tolerations,
                capacity: capacity::amounts(request.capacity.as_ref().and_then(|it| it.requests.as_ref())),
            })
        };
        match (&request.exactly, request.first_available.as_deref()) {
            (Some(exact), _) => Ok(vec![parse(request.name.clone(), None, exact.clone())?]),
            (_, Some(subrequests @ [_, ..])) => (subrequests.iter().enumerate())
                .map(|(rank, sub)| parse(format!("{}/{}", request.name, sub.name), Some(rank), as_exact(sub.clone())))
                .collect(),
            _ => Err(format!("resource claim {}, request {}: unknown request type", claim.key(), request.name)),
        }
    }

    pub(super) fn min_count(&self) -> usize {
        self.count.unwrap_or(1)
    }

    /// Whether the list names this request or its parent. An empty list means all requests.
    pub(super) fn is_in(&self, names: Option<&[String]>) -> bool {
        let (names, parent) = (names.unwrap_or_default(), self.name.split('/').next().unwrap_or_default());
        names.is_empty() || names.iter().any(|name| *name == self.name || name == parent)
    }

    /// Unknown effects and `None` do not prevent allocation.
    pub(super) fn tolerates(&self, taint: &DeviceTaint) -> bool {
        let taint = Taint { key: &taint.key, value: taint.value.as_deref().unwrap_or_default(), effect: &taint.effect };
        let tolerates = |toleration: &DeviceToleration| {
            let fields = [&toleration.key, &toleration.operator, &toleration.value, &toleration.effect];
            let [key, operator, value, effect] = fields.map(|field| field.as_deref().unwrap_or_default());
            Toleration { key, operator, value, effect }.tolerates(taint)
        };
        !taint.is_hard() || self.tolerations.iter().flatten().any(tolerates)
    }
}

fn compile(owner: &str, selectors: Option<&[DeviceSelector]>) -> Result<Vec<(String, Arc<Selector>)>, String> {
    let compile = |(position, selector): (usize, &DeviceSelector)| {
        let origin = format!("{owner}: selector #{position}");
        match &selector.cel {
            Some(cel) => Ok((origin, Selector::compile(&cel.expression))),
            None => Err(format!("{origin}: CEL expression empty (unsupported selector type?)")),
        }
    };
    selectors.into_iter().flatten().enumerate().map(compile).collect()
}

fn as_exact(request: DeviceSubRequest) -> ExactDeviceRequest {
    ExactDeviceRequest {
        admin_access: None,
        allocation_mode: request.allocation_mode,
        capacity: request.capacity,
        count: request.count,
        derived_attributes: request.derived_attributes,
        device_class_name: request.device_class_name,
        selectors: request.selectors,
        tolerations: request.tolerations,
    }
}
