# shellcheck shell=sh disable=SC2034,SC2154
# The part of setup.sh that creates the nodes' IAM role and writes its policy.

# policy prints what the nodes may do.
policy() {
	places=$(
		printf '"arn:%s:ec2:%s::image/%s"' "$partition" "$region" "$worker_image"
		for s in $subnets; do printf ', "arn:%s:ec2:%s:%s:subnet/%s"' "$partition" "$region" "$account" "${s%=*}"; done
	)
	[ -z "$spot" ] || places="$places, \"arn:$partition:ec2:$region:$account:spot-instances-request/*\""
	sed "s|@PARTITION@|$partition|g; s|@REGION@|$region|g; s|@ACCOUNT@|$account|g; s|@CLUSTER@|$cluster|g
		s|@WORKERGROUP@|$worker_group|g; s|@PLACES@|$places|g; s|@TYPES@|$(printf '"%s"' "$types" | sed 's/ /", "/g')|g" "$parts/policy.json" |
		add_statement kms.json @KEY@ "$kms_key" | add_statement passrole.json @ROLE@ "$worker_role"
}

# add_statement FILE PLACEHOLDER ARN copies a policy, and adds the file's statement if ARN is set.
add_statement() {
	if [ -z "$3" ]; then
		cat
		return
	fi
	sed "s|^  \"Statement\": \[|&$(sed "s|$2|$3|" "$parts/$1" | tr -d '\n'),|"
}

# ensure_spot_role creates the account's service-linked role for Spot instances.
# Without the role, workers are launched on demand.
ensure_spot_role() {
	[ -n "$spot" ] || return 0
	call iam create-service-linked-role --aws-service-name spot.amazonaws.com >/dev/null && found 'created the Spot service-linked role for the whole account' && return
	case $(code) in
	InvalidInput) ;; # the role exists
	*)
		note "cannot create the Spot service-linked role ($(code)). If the account lacks it, workers run on demand until an administrator runs: aws iam create-service-linked-role --aws-service-name spot.amazonaws.com" ;;
	esac
	: >"$tmp/err"
}

# write_policy writes policy.json. If a node has a profile whose role setup does not update,
# a change is reported until a run completes.
write_policy() {
	other_profiles=$({ say "$given_profile" && profile_on a && profile_on b; } | sort -u | tr '\n' ' ')
	[ -n "$given_profile" ] || other_profiles=$(words_not_in "wm-$cluster-node" "$other_profiles")
	other_profiles=$(list_of "${other_profiles% }")
	policy >"$tmp/policy.json"
	if [ -z "$other_profiles" ]; then
		save policy_changed ''
	elif ! cmp -s "$tmp/policy.json" "$state/policy.json"; then
		save policy_changed yes
	fi
	cp "$tmp/policy.json" "$state/policy.json"
	[ -z "$(saved policy_changed)" ] || note "$(policy_advice)"
}
policy_advice() { say "$state/policy.json has changed: workers may not launch until an administrator gives this policy to the role of instance profile $other_profiles"; }

ensure_role() {
	ensure_spot_role
	write_policy
	if [ -n "$given_profile" ]; then
		profile=$given_profile
		found "using instance profile $profile"
		return
	fi
	name=wm-$cluster-node
	iam_failed() {
		case $(code) in AccessDenied | AccessDeniedException | UnauthorizedOperation)
			note "an administrator can create the instance profile from $state/policy.json and $parts/trust.json; then pass --instance-profile NAME" ;;
		esac
		failed "$1"
	}
	profile_of || iam_failed 'cannot get the instance profile'
	if [ -z "$profile_role" ]; then
		call iam create-role --role-name "$name" --assume-role-policy-document "file://$parts/trust.json" \
			--description "workmanager $cluster: lets the nodes launch and terminate workers" \
			--tags "Key=workmanager:cluster,Value=$cluster" >/dev/null || [ "$(code)" = EntityAlreadyExists ] || iam_failed 'cannot create the role'
	fi
	soon iam put-role-policy --role-name "$name" --policy-name workers --policy-document "file://$state/policy.json" >/dev/null || iam_failed 'cannot attach the policy to the role'
	if [ -z "$profile" ]; then
		call iam create-instance-profile --instance-profile-name "$name" --tags "Key=workmanager:cluster,Value=$cluster" >/dev/null ||
			[ "$(code)" = EntityAlreadyExists ] || iam_failed 'cannot create the instance profile'
	fi
	if [ -z "$profile_role" ]; then
		soon iam add-role-to-instance-profile --instance-profile-name "$name" --role-name "$name" >/dev/null ||
			[ "$(code)" = LimitExceeded ] || iam_failed 'cannot add the role to the instance profile'
	fi
	profile=$name
	save role "$name"
	was=created
	[ -z "$profile_role" ] || was=exists
	found "$profile $was: may only launch and terminate the workers of this deployment"
}
