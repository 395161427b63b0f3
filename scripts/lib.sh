# shellcheck shell=sh disable=SC2034,SC2154
# Functions shared by setup.sh and teardown.sh.
#
# The tag workmanager:cluster identifies a deployment's resources. The state folder
# holds only keys, the last settings and a log of every call to AWS.

program=${0##*/}
parts=$here/deploy
pause=${WORKMANAGER_PAUSE:-5}       # seconds between two looks; tests have less
settle=${WORKMANAGER_SETTLE:-60}    # seconds after which AWS has shown all that was begun
patience=${WORKMANAGER_PATIENCE:-60} # looks before a wait is given up
log=/dev/null
region=''
cluster=''
tmp=''
step='start'
awaited='' # see wait_for
given_prices='' # TYPE=DOLLARS,...
# Numbers, ranges and sorting must not depend on the locale. The AWS CLI keeps the user's, in which it reads its files.
user_locale=${LC_ALL:-}
export LC_ALL=C
# The scripts parse the AWS CLI's output and errors. These variables override its config file too.
export AWS_PAGER='' AWS_CLI_AUTO_PROMPT=off AWS_CLI_ERROR_FORMAT=legacy AWS_CLI_OUTPUT_ENCODING=utf-8 AWS_DEFAULT_OUTPUT=text
export AWS_EC2_METADATA_DISABLED="${AWS_EC2_METADATA_DISABLED:-true}"

say() { printf '%s\n' "$*"; }
note() { printf '%s: %s\n' "$program" "$*" >&2; }
usage_error() {
	note "$1"
	note "hint: $program --help"
	exit 2
}

# quote WORD prints a word as a shell would read it, for a command that the user may paste.
quote() {
	case $1 in
	*[!A-Za-z0-9_./:@%+,=-]*) say "'$(escape_quotes "$1")'" ;;
	*) say "$1" ;;
	esac
}

# escape_quotes TEXT prints text for use between single quotes.
escape_quotes() { say "$1" | sed "s/'/'\\\\''/g"; }

# parse_flags ARGS... calls the script's set_flag FLAG [VALUE] for each flag. The script lists its
# flags in $switches and $value_flags.
#
# A flag is never a value: in "--state $EMPTY --dry-run" it would be lost. An empty value counts as
# omitted, since callers pass optional variables; set_flag refuses it or warns where that is unsafe.
parse_flags() {
	while [ $# -gt 0 ]; do
		flag=$1
		shift
		case $flag in
		--*=*) # --flag=value is --flag value
			set -- "${flag#*=}" "$@"
			flag=${flag%%=*}
			;;
		esac

		if is_among "$flag" '-h --help'; then
			usage
			exit 0
		elif is_among "$flag" "$switches"; then
			set_flag "$flag"
			continue
		fi

		is_among "$flag" "$value_flags" || usage_error "unknown flag $flag"
		[ $# -gt 0 ] || usage_error "$flag needs a value"
		! is_among "${1%%=*}" "-h --help $switches $value_flags" || usage_error "$flag needs a value, but is followed by the flag ${1%%=*}"
		set_flag "$flag" "$1"
		shift
	done
}

# need_value FLAG VALUE [HINT] refuses a value that is empty, or has only blanks and commas.
need_value() {
	case $2 in *[![:space:],]*) ;; *) usage_error "$1 needs a value${3:+; $3}" ;; esac
}

# begin creates the temporary folder, which is deleted on exit.
begin() {
	umask 077
	for tool in aws awk cut grep head mktemp sed sort tr "$@"; do
		command -v "$tool" >/dev/null 2>&1 || {
			note "$tool is not installed"
			exit 1
		}
	done
	[ -n "$state" ] || usage_error '--state must be a folder: "" given'
	state=$(absolute "$state")
	tmp=$(mktemp -d)
	: >"$tmp/err"
}

# restore_modes makes the state private and its binaries executable, since a copy from a bucket has
# lost its modes. It leaves other files alone: --state may name a folder that has some.
restore_modes() {
	set_mode 700 "$state" "$state/bin"
	set_mode 755 "$state/bin/workmanager" "$state/bin"/workmanager-linux-*
	for entry in ssh_key ssh_key.pub known_hosts client.env operator.env policy.json settings log; do
		set_mode 600 "$state/$entry"
	done
	[ ! -d "$state/keys" ] || chmod -R u+rwX,go-rwx "$state/keys/" || note "warning: cannot set the modes in $state/keys"
}

# set_mode MODE FILE... sets the mode of the files that exist.
set_mode() {
	mode=$1
	shift
	for target in "$@"; do
		[ ! -e "$target" ] || chmod "$mode" "$target" || note "warning: cannot set the mode of $target"
	done
}

# absolute PATH prints an absolute path. It expands ~, which a shell leaves in --state=~/x.
absolute() {
	case $1 in
	\~/*) say "$HOME/${1#??}" ;;
	/*) say "$1" ;;
	*) say "$PWD/$1" ;;
	esac
}

# call ARGS...: one call of AWS, noted in the log. What it answers is on stdout.
#
# Filtered listings of instances, volumes and interfaces are paginated, or they fail or time out
# in a large account. The CLI applies --query to each page, so their queries must print one row
# per resource, and cannot use [0], length or sort_by on the list.
call() {
	case "${2:-} ${3:-}" in
	'describe-instances --filters' | 'describe-volumes --filters' | 'describe-network-interfaces --filters')
		set -- "$@" --page-size 1000
		;;
	esac

	# The CLI renews a login before it sends a request, so the call is safe to repeat. It may
	# have printed earlier pages, which are discarded.
	if ! run_aws "$@"; then
		[ "$(code)" = LoginFailed ] || return 1
		renew_login
		run_aws "$@" || return 1
	fi
	cat "$tmp/answer"
}

# run_aws ARGS... runs the AWS CLI once, and writes its output to $tmp/answer. The last --region counts.
run_aws() {
	printf '%s aws %s\n' "$(date -u +%Y-%m-%dT%H:%M:%SZ)" "$*" >>"$log"
	LC_ALL=$user_locale aws --region "$region" --output text "$@" >"$tmp/answer" 2>"$tmp/err" || {
		printf '  %s\n' "$(cat "$tmp/err")" >>"$log"
		return 1
	}
}

# code prints the AWS error code of the last call, if any. It prints LoginFailed if the credentials
# of 'aws login' could not be renewed, since the code of that request is not the code of the call.
code() {
	if grep -Eq "CreateOAuth2Token operation|'aws login'|login session (profile|token)" "$tmp/err"; then
		say LoginFailed
		return
	fi
	sed -n 's/.*An error occurred (\([A-Za-z0-9.]*\)).*/\1/p' "$tmp/err" | head -n 1
}

# configured NAME prints a setting of the AWS profile, or nothing.
configured() { LC_ALL=$user_locale aws configure get "$1" 2>/dev/null || true; }

# renew_login tries to renew the credentials of 'aws login'. Only the region of the login can do that,
# but version 2.36 of the CLI asks the region of the command, and does not save the login's in the profile.
renew_login() {
	for login_region in $(issuer_regions) $(configured region) ${AWS_REGION:-} ${AWS_DEFAULT_REGION:-}; do
		if run_aws sts get-caller-identity --region "$login_region"; then return; fi
	done
}

# issuer_regions prints the regions of the CLI's cached logins. Each has an ID token, a JWT whose
# issuer is https://REGION.signin.aws.amazon.com/signin. AWS does not document this.
issuer_regions() {
	sed -n 's/.*"idToken": *"[^."]*\.\([^."]*\).*/\1/p' "${AWS_LOGIN_CACHE_DIRECTORY:-${HOME:-}/.aws/login/cache}"/*.json 2>/dev/null |
		decode_base64url | sed -n 's|.*"iss": *"https://\([a-z0-9-]*\)\.signin\..*|\1|p' | sort -u
}

# decode_base64url decodes each line. base64(1) needs padding, and its flags vary.
decode_base64url() {
	awk '{
		n = bits = 0
		for (i = 1; i <= length($0); i++) {
			n = n * 64 + index("ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_", substr($0, i, 1)) - 1
			bits += 6
			if (bits < 8) continue
			bits -= 8
			printf "%c", int(n / 2 ^ bits)
			n %= 2 ^ bits
		}
		print ""
	}'
}

# wait_for WHAT [SECONDS] sleeps between two polls. It prints what for, once per wait.
wait_for() {
	[ "$awaited" = "$step $1" ] || say "        waiting for $1" >&2
	awaited="$step $1"
	sleep "${2:-$pause}"
}

# soon ARGS... is call with retries, for a resource that was just created. AWS is
# eventually consistent.
soon() {
	calls=0
	until call "$@"; do
		case $(code) in InvalidGroup.NotFound | InvalidSecurityGroupID.NotFound | InvalidKeyPair.NotFound | NoSuchEntity) ;; *) return 1 ;; esac
		calls=$((calls + 1))
		[ "$calls" -lt 24 ] || return 1
		wait_for 'AWS to list a new resource'
	done
}

# sha256 prints the SHA-256 of standard input. macOS has shasum instead of sha256sum.
sha256() {
	if command -v sha256sum >/dev/null 2>&1; then sha256sum; else shasum -a 256; fi | cut -c 1-64
}

# price TYPE prints dollars an hour, or nothing if the type has no given or listed price.
price() { say "$given_prices" | tr ',=' '\n ' | awk -v n="$1" '$1 == n { dollars = $2 } END { if (dollars != "") print dollars }' "$parts/prices" -; }

# The instance types of AWS's Free plan. check_free_plan replaces them with the region's.
free_types='c7i-flex.large m7i-flex.large t3.small t3.micro t4g.small t4g.micro'

# free_among TYPE... prints the types that the Free plan allows, and fails if there are none.
free_among() { words_not_in "$(words_not_in "$free_types" "$*")" "$*" | sed 's/ $//' | grep .; }

# free_node_type and free_worker_types print the best choices on the Free plan.
free_node_type() { free_among t4g.small || free_among t3.small || say "${free_types%% *}"; }
free_worker_types() { free_among c7i-flex.large m7i-flex.large || free_node_type; }

free_plan_advice() {
	say "The account is on AWS's Free plan, which allows only these types:"
	for t in $free_types; do say "  $t $(price "$t" | sed 's|.*|$&/h|')"; done
	say "Use --node-type $(free_node_type) --types $(list_of "$(free_worker_types)"), or upgrade the account to the Paid plan."
}

unverified='AWS is still verifying the account for this region (PendingVerification), which usually takes minutes and can take 4 hours.'

# is_region_disabled reports whether the last call rejected credentials that work in us-east-1,
# which is always enabled. AWS has the same errors for a disabled region as for bad credentials.
is_region_disabled() {
	case $(code) in AuthFailure | InvalidClientTokenId) ;; *) return 1 ;; esac
	case $region in us-* | cn-* | eusc-* | *-iso*) return 1 ;; esac # always enabled, or in another partition
	call sts get-caller-identity --region us-east-1 >/dev/null
}

# is_policy_denial reports whether a service control policy denied the last call. No permission overrides one.
is_policy_denial() { grep -q 'service control policy' "$tmp/err"; }

denial_advice() {
	if ! is_policy_denial; then
		say "These credentials lack a permission: ask the account's administrator to allow the action named above."
		return
	fi

	new_state=''
	[ -z "$(saved cluster)" ] || new_state=', with another --state'
	say "A service control policy denies this in $region. If it limits regions, as in accounts from AWS's new sign-up," \
		"setup needs an allowed one as --region$new_state." \
		"Otherwise check such an account's spend limit, or ask the organization's administrator."
}

# login_advice names the deployment's region, in which every call can renew the new login.
login_advice() {
	login_profile=$(configured source_profile) # 'aws login' refuses a profile that assumes a role
	[ -n "$login_profile" ] || login_profile=${AWS_PROFILE:-${AWS_DEFAULT_PROFILE:-}}
	say "The AWS login has expired, or is for another region. Run this, and try again: aws login --region $region${login_profile:+ --profile $(quote "$login_profile")}"
}

# image_advice ARCH explains how to replace a pinned image.
image_advice() { say "To pin the newest image, delete the line image_$1 from $state/settings and run setup again."; }

# explain prints advice for the error of the last call, which it may overwrite.
explain() {
	case $(code) in
	LoginFailed) login_advice ;;
	UnauthorizedOperation | AccessDenied | AccessDeniedException) denial_advice ;;
	AuthFailure | InvalidClientTokenId | SignatureDoesNotMatch | ExpiredToken | RequestExpired)
		if is_region_disabled; then
			say "These credentials work in us-east-1, so $region is probably not enabled for the account: choose another --region, or run 'aws account enable-region --region-name $region --region us-east-1'."
		else
			say "AWS rejected these credentials: sign in again, or check 'aws sts get-caller-identity'."
		fi
		;;
	VcpuLimitExceeded | InstanceLimitExceeded)
		say "The account's quota of vCPUs in this region is used up; a new account may have 1 to 32, and two nodes take 4: ask AWS for more ('Service Quotas', EC2), or terminate other instances." ;;
	InsufficientInstanceCapacity | Unsupported)
		say "AWS has no capacity for this type in that zone: try again later, or with another --node-type." ;;
	InvalidNetworkInterface.InUse) say "An instance still holds the node's network interface: try again when it has terminated." ;;
	InvalidAMIID.NotFound | InvalidAMIID.Unavailable) [ -z "${node_image:-}" ] || image_advice "$node_arch" ;;
	RequestLimitExceeded | Throttling) say "AWS is throttling requests: try again in a minute." ;;
	InvalidParameterCombination) ! grep -q 'instance type is not eligible for Free Tier' "$tmp/err" || free_plan_advice ;;
	PendingVerification) say "$unverified Run setup again after AWS's email, or ask AWS Support if none arrives." ;;
	OptInRequired) say "The account is not active in this region." ;;
	'')
		case $(cat "$tmp/err") in
		*signin:CreateOAuth2Token*) denial_advice ;;
		*redentials*)
			say "No AWS credentials were found: run 'aws login' or 'aws configure', or set AWS_PROFILE."
			case $AWS_EC2_METADATA_DISABLED in [Tt][Rr][Uu][Ee])
				say "On an EC2 instance with a role, set AWS_EC2_METADATA_DISABLED=false instead: without it the role is not used." ;;
			esac
			;;
		*'Could not connect to the endpoint'*) say "Cannot reach AWS: check the region $region and the internet connection." ;;
		esac
		;;
	esac
}

# save NAME VALUE keeps a setting for the next run; a setting is one line.
save() {
	{
		sed "/^$1=/d" "$state/settings" 2>/dev/null || true
		printf '%s=%s\n' "$1" "$2"
	} >"$state/settings.new"
	mv "$state/settings.new" "$state/settings"
}

# saved NAME prints it.
saved() { sed -n "s/^$1=//p" "$state/settings" 2>/dev/null || true; }

# find_region takes the region from --region, the saved settings, the environment or the
# profile. A deployment's region is fixed, since its resources are invisible in other regions.
find_region() {
	given_region=$region
	home_region=$(saved region)
	[ -z "$(saved cluster)" ] || [ -z "$home_region" ] || [ "${region:-$home_region}" = "$home_region" ] ||
		usage_error "--region $region: $state is the state of a deployment in $home_region; use another --state"
	[ -n "$region" ] || region=$home_region
	[ -n "$region" ] || region=${AWS_REGION:-${AWS_DEFAULT_REGION:-}}
	[ -n "$region" ] || region=$(configured region)
	[ -n "$region" ] || usage_error "no region: pass --region, such as eu-central-1"
	case $region in *[!a-z0-9-]*) usage_error "--region $region: expected a name such as eu-central-1" ;; esac
}

# find_account gets the account of the credentials, and exits if the deployment is in
# another account.
find_account() {
	call sts get-caller-identity --query '[Account,Arn]' >"$tmp/who" || failed 'cannot get the AWS identity'
	read -r account arn <"$tmp/who"
	home_account=$(saved account)
	[ -n "$home_account" ] || home_account=$(sed -n 's/.*:ec2:[a-z0-9-]*:\([0-9]\{12\}\):.*/\1/p' "$state/policy.json" 2>/dev/null | head -n 1)
	[ "${home_account:-$account}" = "$account" ] && return
	note "these credentials belong to account $account, but $state is the state of a deployment in $home_account: set AWS_PROFILE, or use another --state"
	exit 1
}

# exit_not_found reports that the named deployment has no resources here.
exit_not_found() {
	note "deployment $cluster not found in $region of account $account: check --region, and set AWS_PROFILE if it is in another account"
	exit 1
}

# check_cluster refuses an invalid deployment ID.
check_cluster() {
	case $cluster in
	[0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f][0-9a-f]) ;;
	*) usage_error "--cluster $cluster: expected a deployment ID of six hexadecimal digits" ;;
	esac
}

ours() { printf 'Name=tag:workmanager:cluster,Values=%s' "$cluster"; }

# tags ROLE [KEY VALUE] prints a resource's tags for --tag-specifications.
tags() {
	printf '[{Key=Name,Value=workmanager %s %s},{Key=workmanager:cluster,Value=%s},{Key=workmanager:role,Value=%s}' "$cluster" "$1${3:+ $3}" "$cluster" "$1"
	while [ $# -ge 3 ]; do
		printf ',{Key=%s,Value=%s}' "$2" "$3"
		role=$1
		shift 3
		set -- "$role" "$@"
	done
	printf ']'
}

# instances ROLE prints those that are not gone: ID, state, node.
instances() {
	call ec2 describe-instances --filters "$(ours)" "Name=tag:workmanager:role,Values=$1" \
		Name=instance-state-name,Values=pending,running,stopping,stopped,shutting-down \
		--query "Reservations[].Instances[].[InstanceId,State.Name,Tags[?Key=='workmanager:node']|[0].Value]"
}

# inventory prints the deployment's resources, one per line, except for free
# resources that AWS removes automatically.
inventory() {
	list instance ec2 describe-instances --filters "$(ours)" \
		Name=instance-state-name,Values=pending,running,stopping,stopped,shutting-down \
		--query "Reservations[].Instances[].[InstanceId,Tags[?Key=='workmanager:role']|[0].Value,InstanceType,State.Name]" || return 1
	list volume ec2 describe-volumes --filters "$(ours)" --query 'Volumes[].[VolumeId,State]' || return 1
	list_interfaces || return 1
	list_addresses || return 1
	list security-group ec2 describe-security-groups --filters "$(ours)" --query 'SecurityGroups[].[GroupId,GroupName]' || return 1
	list key-pair ec2 describe-key-pairs --filters "$(ours)" --query 'KeyPairs[].[KeyName]' || return 1
	own_role || return 0
	profile_of || excuse_iam instance-profile GetInstanceProfile || return 1
	[ -z "$profile" ] || say "instance-profile $profile"
	list role iam get-role --role-name "wm-$cluster-node" --query Role.RoleName || excuse_iam role GetRole
}

# excuse_iam KIND ACTION prints a line in place of a resource that the last call could not read.
# IAM's resources are free, so only an expired login may keep teardown from the instances.
excuse_iam() {
	case $(code) in
	LoginFailed) return 1 ;;
	NoSuchEntity) ;;
	*) say "$1 wm-$cluster-node unknown: iam:$2 failed ($(code | grep . || say 'no response'))" ;;
	esac
	: >"$tmp/err"
}

list_interfaces() {
	list network-interface ec2 describe-network-interfaces --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query 'NetworkInterfaces[].[NetworkInterfaceId,PrivateIpAddress]' || excuse_denial network-interface
}

list_addresses() {
	list elastic-ip ec2 describe-addresses --filters "$(ours)" Name=tag:workmanager:role,Values=node \
		--query 'Addresses[].[AllocationId,PublicIp]' || excuse_denial elastic-ip
}

# excuse_denial KIND succeeds if the last listing was denied, as by the operator.json of earlier
# releases. If the deployment has a lasting address, it prints a line in place of the resources.
excuse_denial() {
	[ "$(code)" = UnauthorizedOperation ] || return 1
	denial='; these credentials need the permissions in scripts/deploy/operator.json'
	! is_policy_denial || denial=' by a service control policy'
	: >"$tmp/err"
	[ -z "$(saved lasting_a)$(saved lasting_b)" ] || say "$1 unknown: listing is denied$denial"
}

# own_role reports whether setup.sh made the role, rather than an administrator.
own_role() { [ -z "$(saved profile)" ] || [ -n "$(saved role)" ]; }

# list KIND ARGS... prints what a call answers, each line after its kind.
list() {
	kind=$1
	shift
	call "$@" >"$tmp/list" || return 1
	sed "/^\$/d; s/^/$kind /" "$tmp/list"
}

# profile_of finds the instance profile and its role, "" if there is none.
profile_of() {
	profile=''
	profile_role=''
	if call iam get-instance-profile --instance-profile-name "wm-$cluster-node" \
		--query 'InstanceProfile.[InstanceProfileName,Roles[0].RoleName]' >"$tmp/profile"; then
		read -r profile profile_role <"$tmp/profile"
		[ "$profile_role" != None ] || profile_role=''
	elif [ "$(code)" != NoSuchEntity ]; then
		return 1
	fi
}

# is_valid VALUE REGEXP reports whether a value is empty, or matches as a whole.
is_valid() { [ -z "$1" ] || printf '%s' "$1" | tr '\n' ' ' | grep -Eqx "($2)"; }

# is_among WORD LIST reports whether the list has the word.
is_among() {
	for word in $2; do [ "$word" != "$1" ] || return 0; done
	return 1
}

# words_not_in LIST WORDS prints the words that the list lacks.
words_not_in() {
	for word in $2; do
		case " $1 " in *" $word "*) ;; *) printf '%s ' "$word" ;; esac
	done
}

list_of() { printf '%s' "$1" | tr ' ' ','; }
words_of() { printf '%s' "$1" | tr ',' ' '; }
