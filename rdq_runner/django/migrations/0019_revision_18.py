from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0018_revision_17"),)
    operations = (InstallSchema(18),)
