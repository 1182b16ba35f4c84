# What Requorum needs in AWS: a bucket, a lock table, a role for the nodes.
# docs/reference/aws.md says how to create it; `deploy/check` compares it with deploy/terraform and deploy/iam.
AWSTemplateFormatVersion: "2010-09-09"
Description: Bucket, lock table and node role of Requorum, which restores etcd's quorum

Parameters:
  BucketName:
    Type: String
    Description: Name of the bucket to create, in the region of the nodes
    AllowedPattern: "[a-z0-9][a-z0-9-]{1,61}[a-z0-9]"
  Prefix:
    Type: String
    Description: Where the nodes keep all their objects, as in s3://BUCKET/PREFIX, without slashes around it
    AllowedPattern: "[A-Za-z0-9_.=-]+(/[A-Za-z0-9_.=-]+)*"
  PreviousPrefix:
    Type: String
    Description: The prefix of a lost cluster in this bucket, which the nodes may read to begin a new one; empty for none
    Default: ""
    AllowedPattern: "([A-Za-z0-9_.=-]+(/[A-Za-z0-9_.=-]+)*)?"
  TableName:
    Type: String
    Description: Name of the lock table to create (REQUORUM_TABLE)
    Default: requorum
    AllowedPattern: "[A-Za-z0-9_.-]{3,255}"
  KmsKeyArn:
    Type: String
    Description: ARN of the KMS key that the bucket encrypts with; empty for S3's own keys
    Default: ""
    AllowedPattern: "(arn:aws[a-z-]*:kms:[a-z0-9-]+:[0-9]{12}:key/[A-Za-z0-9-]+)?"
  NoncurrentDays:
    Type: Number
    Description: Days for which what was replaced or deleted can still be brought back; snapshot.db always has one day
    Default: 7
    MinValue: 1

Conditions:
  HasKey: !Not [!Equals [!Ref KmsKeyArn, ""]]
  HasPrevious: !Not [!Equals [!Ref PreviousPrefix, ""]]

Resources:
  Bucket:
    Type: AWS::S3::Bucket
    # with these two the last copy of a cluster does not go with its stack, but a failed creation frees the name
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      BucketName: !Ref BucketName
      VersioningConfiguration:
        Status: Enabled
      OwnershipControls:
        Rules:
          - ObjectOwnership: BucketOwnerEnforced
      PublicAccessBlockConfiguration:
        BlockPublicAcls: true
        BlockPublicPolicy: true
        IgnorePublicAcls: true
        RestrictPublicBuckets: true
      BucketEncryption:
        ServerSideEncryptionConfiguration:
          - ServerSideEncryptionByDefault:
              SSEAlgorithm: !If [HasKey, "aws:kms", AES256]
              KMSMasterKeyID: !If [HasKey, !Ref KmsKeyArn, !Ref AWS::NoValue]
            # one data key for many objects: votes are written every few seconds
            BucketKeyEnabled: !If [HasKey, true, false]
      LifecycleConfiguration:
        Rules:
          # parts of uploads that a crash left behind; no upload takes days
          - Id: incomplete-uploads
            Status: Enabled
            AbortIncompleteMultipartUpload:
              DaysAfterInitiation: 3
          # replaced votes and pruned snapshots, which versioning would keep for ever
          - Id: noncurrent-versions
            Status: Enabled
            NoncurrentVersionExpiration:
              NoncurrentDays: !Ref NoncurrentDays
            ExpiredObjectDeleteMarker: true
          # each version is a whole database; where two rules apply, S3 takes the earlier expiry
          - Id: replaced-snapshot-db
            Status: Enabled
            Prefix: !Sub ${Prefix}/snapshot.db
            # S3 refuses overlapping rules in its old format, which can't express this filter
            ObjectSizeGreaterThan: "1"
            NoncurrentVersionExpiration:
              NoncurrentDays: 1

  BucketPolicy:
    Type: AWS::S3::BucketPolicy
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      Bucket: !Ref Bucket
      PolicyDocument: # deploy/iam/bucket.json
        Version: "2012-10-17"
        Statement:
          - Sid: RefuseWithoutTLS
            Effect: Deny
            Principal: "*"
            Action: s3:*
            Resource:
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/*
            Condition:
              Bool:
                aws:SecureTransport: "false"

  # Of one region, and it must stay so: writes to a global table are not linearizable.
  Table:
    Type: AWS::DynamoDB::Table
    # a rollback can't delete a protected table, so what is most likely to fail comes first
    DependsOn: [Bucket, NodeRole]
    DeletionPolicy: RetainExceptOnCreate
    UpdateReplacePolicy: Retain
    Properties:
      TableName: !Ref TableName
      BillingMode: PAY_PER_REQUEST
      AttributeDefinitions:
        - AttributeName: pk
          AttributeType: S
        - AttributeName: sk
          AttributeType: S
      KeySchema:
        - AttributeName: pk
          KeyType: HASH
        - AttributeName: sk
          KeyType: RANGE
      PointInTimeRecoverySpecification:
        PointInTimeRecoveryEnabled: true
      DeletionProtectionEnabled: true

  NodeRole:
    Type: AWS::IAM::Role
    Properties:
      Description: What a node of etcd may do so that Requorum can restore the quorum
      AssumeRolePolicyDocument: # deploy/iam/trust.json
        Version: "2012-10-17"
        Statement:
          - Sid: NodesOnly
            Effect: Allow
            Principal:
              Service: ec2.amazonaws.com
            Action: sts:AssumeRole

  # Not named NodePolicy: older stacks have that as an inline policy, and an update can't change a type.
  AgentPolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      Description: What a node of Requorum may do
      Roles: [!Ref NodeRole]
      PolicyDocument: # deploy/iam/agent.json
        Version: "2012-10-17"
        Statement:
          - Sid: ReadAndWriteObjects
            Effect: Allow
            Action: [s3:GetObject, s3:PutObject, s3:AbortMultipartUpload]
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}/${Prefix}/*
          - Sid: ListAndTellAbsentFromForbidden
            Effect: Allow
            Action: s3:ListBucket
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}
          - Sid: SeeRulesThatDeleteSnapshots
            Effect: Allow
            Action: s3:GetLifecycleConfiguration
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}
          - Sid: ReadAndWriteLockTable
            Effect: Allow
            Action:
              - dynamodb:Query
              - dynamodb:GetItem
              - dynamodb:UpdateItem
              - dynamodb:ConditionCheckItem
            Resource: !Sub arn:${AWS::Partition}:dynamodb:${AWS::Region}:${AWS::AccountId}:table/${Table}
          - Sid: SeeWhetherTableIsGlobal
            Effect: Allow
            Action: dynamodb:DescribeTable
            Resource: !Sub arn:${AWS::Partition}:dynamodb:${AWS::Region}:${AWS::AccountId}:table/${Table}
          - Sid: SeeWhichMachinesAreTerminated
            Effect: Allow
            Action: ec2:DescribeInstances
            Resource: "*" # EC2 knows no narrower one for this action

  AgentKeyPolicy:
    Type: AWS::IAM::ManagedPolicy
    Condition: HasKey
    Properties:
      Description: What a node of Requorum may do with the KMS key of its bucket
      Roles: [!Ref NodeRole]
      PolicyDocument: # deploy/iam/agent-kms.json
        Version: "2012-10-17"
        Statement:
          - Sid: UseKeyThroughS3
            Effect: Allow
            Action: [kms:GenerateDataKey, kms:Decrypt]
            Resource: !Ref KmsKeyArn
            Condition:
              StringEquals:
                kms:ViaService: !Sub s3.${AWS::Region}.amazonaws.com

  AgentPreviousPolicy:
    Type: AWS::IAM::ManagedPolicy
    Condition: HasPrevious
    Properties:
      Description: What a node of Requorum may do with the objects of a lost cluster
      Roles: [!Ref NodeRole]
      PolicyDocument: # deploy/iam/agent-previous.json
        Version: "2012-10-17"
        Statement:
          - Sid: ReadPreviousCluster
            Effect: Allow
            Action: s3:GetObject
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}/${PreviousPrefix}/*
          - Sid: ListPreviousCluster
            Effect: Allow
            Action: s3:ListBucket
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}
          - Sid: MarkPreviousClusterAsRebuilt
            Effect: Allow
            Action: s3:PutObject
            Resource: !Sub arn:${AWS::Partition}:s3:::${Bucket}/${PreviousPrefix}/requorum/*/rebuilt/*
          # The old nodes have this role too. By their votes `kube rebuild` notices that one of them still runs.
          - Sid: LetSurvivorsOfPreviousClusterVote
            Effect: Allow
            Action: s3:PutObject
            Resource:
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${PreviousPrefix}/requorum/*/votes/*
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${PreviousPrefix}/requorum/probe/*

  # Only for a versioned bucket, where deleting destroys no more than overwriting does.
  AgentPrunePolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      Description: What a node of Requorum may do to prune snapshots in a versioned bucket
      Roles: [!Ref NodeRole]
      PolicyDocument: # deploy/iam/agent-prune.json
        Version: "2012-10-17"
        Statement:
          - Sid: PruneSnapshotsAutomatically
            Effect: Allow
            Action: s3:DeleteObject
            Resource:
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${Prefix}/requorum/*/inc/*/snap/*
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${Prefix}/requorum/*/inc/*/data/*

  NodeProfile:
    Type: AWS::IAM::InstanceProfile
    Properties:
      Roles: [!Ref NodeRole]

  # Attached to nobody: whoever prunes gets it beside the node's policy.
  OperatorPolicy:
    Type: AWS::IAM::ManagedPolicy
    Properties:
      Description: What an operator of Requorum may do beyond what a node may
      PolicyDocument: # deploy/iam/operator.json
        Version: "2012-10-17"
        Statement:
          - Sid: PruneSnapshots
            Effect: Allow
            Action: s3:DeleteObject
            Resource:
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${Prefix}/requorum/*/inc/*/snap/*
              - !Sub arn:${AWS::Partition}:s3:::${Bucket}/${Prefix}/requorum/*/inc/*/data/*
          - Sid: CreateLockTable
            Effect: Allow
            Action: [dynamodb:CreateTable, dynamodb:DescribeTable]
            Resource: !Sub arn:${AWS::Partition}:dynamodb:${AWS::Region}:${AWS::AccountId}:table/${Table}

Outputs:
  SnapshotsUri:
    Description: ETCDADM_CLUSTER_SNAPSHOTS_S3_URI of the nodes
    Value: !Sub s3://${Bucket}/${Prefix}
  LockTable:
    Description: REQUORUM_TABLE of the nodes
    Value: !Ref Table
  InstanceProfile:
    Description: Name of the instance profile to start the nodes with
    Value: !Ref NodeProfile
  NodePolicyArn:
    Description: To attach to a role that the nodes have already, and to the role of operators
    Value: !Ref AgentPolicy
  NodeKeyPolicyArn:
    Condition: HasKey
    Description: To attach beside the node policy, if there is a KMS key
    Value: !Ref AgentKeyPolicy
  NodePreviousPolicyArn:
    Condition: HasPrevious
    Description: To attach beside the node policy, if there is a previous prefix
    Value: !Ref AgentPreviousPolicy
  NodePrunePolicyArn:
    Description: To attach beside the node policy, if the agents are to prune snapshots
    Value: !Ref AgentPrunePolicy
  OperatorPolicyArn:
    Description: To attach to the role of whoever runs `requorum snapshot prune`
    Value: !Ref OperatorPolicy
